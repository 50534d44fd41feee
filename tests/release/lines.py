"""The notation of exit codes, JSON fields and metrics in the interface files."""

import re

from .clients import run


def run_line(system, line, **values):
    """Runs `polder LINE` in the cluster's folder, with placeholders such as {http} filled in."""
    node = system.nodes[0]
    ports = {"http": node.http, "redis": node.redis, "peer": node.peer, "closed": system.nodes[-1].http}
    values |= {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    words = [word.format(**values) for word in line.split()]
    return run(system.command[0], *words, variables={"POLDER_HTTP": values["http"]}, cwd=system.data)


def exit_code(system, line, note="", **values):
    """`CODE polder LINE`. Placeholders stay in the result."""
    return f"{run_line(system, line, **values).returncode} polder {line}" + (f"  ({note})" if note else "")


def metrics(port, page):
    """`PORT NAME TYPE` for each metric, and `PORT NAME{LABEL}` for each label."""
    yield from (f"{port} {declared}" for declared in re.findall(r"^# TYPE (.*)", page, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", page, re.MULTILINE):
        yield from (f"{port} {name}{{{label}}}" for label in re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels))


def json_paths(path, value):
    """The paths below a JSON value in jq's notation, each with its type. Numbers as keys become `*`."""
    children = []
    if isinstance(value, dict):
        children = [(f"{path}.{'*' if key.isdigit() else key}", child) for key, child in value.items()]
    elif isinstance(value, list):
        children = [(f"{path}[]", child) for child in value]
    for below, child in children:
        types = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}
        yield f"{below}: {types.get(type(child), 'null')}"
        yield from json_paths(below, child)
