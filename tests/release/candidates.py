"""Lines to try on a release: from its help texts and default configuration, and from its source for what those omit."""

import json
import re
import subprocess

from .clients import run
from .fixture import HERE
from .probes import help_text, listed_flags

# Every admin command that `polder` sends to the unversioned route, with its fields.
ORDERS = [
    {"order": "admission", "by_token": False},
    {"order": "create-keyspace", "name": "default", "retention": {"quota_bytes": 1 << 30, "history_ms": 0}},
    {"order": "delete-keyspace", "name": "absent"},
    {"order": "drain", "node": 99},
    {"order": "forget", "node": 99},
    {"order": "keep", "node": 99},
    {"order": "limit-keyspace", "name": "absent", "retention": {"revisions": 1000}},
    {"order": "lose", "nodes": [99], "inherited": [], "emptied": []},
    {"order": "merge", "shard": 99},
    {"order": "pause"},
    {"order": "place", "shard": 99, "replicas": [1], "epoch": 1},
    {"order": "raise", "level": 1},
    {"order": "replicate", "namespace": "absent", "replicas": 3},
    {"order": "reside", "namespace": "absent", "regions": ["eu"]},
    {"order": "resume"},
    {"order": "scale"},
    {"order": "split", "shard": 99, "at": 1},
]


def find(binary, commit):
    """Candidates for each kind in `probes.PROBES`. Many of them are wrong: the probes sort those out."""
    # Each kind of source has two places: before and after the crates were grouped by layer.
    server = _source(commit, "crates/server/src", "crates/ports", "crates/features")
    cli = _source(commit, "crates/polder/src", "crates/tools/polder/src")
    settings = _settings(binary)
    methods = re.findall(r'"(\w+pb\.\w+/\w+)",\s*&\[([^\]]*)\]', server)
    gateway = [path for _, paths in methods for path in re.findall(r'"([^"]+)"', paths)]
    paths = re.findall(r'\.route\("(/[^"]*)"', server)
    paths += [f"/{version}/{path}" for version in ("v3", "v3beta", "v3alpha") for path in gateway]
    hidden = re.findall(r"hide = true.*\n\s*(?:pub )?(\w+):", cli)
    hidden_flags = [f"--{name.replace('_', '-')}" for name in hidden + _aliases(cli, "arg")]
    codec = _source(commit, "crates/consul/src", "crates/ports/consul/codec/src")
    consul = re.findall(r'^ +\w+ "([A-Z]+)" "(.*?)"', codec, re.MULTILINE)
    requests = [("/cluster/orders", order) for order in ORDERS]
    requests += [("/cluster/tokens", {"ttl_ms": 1000, "node": 98}), ("/recovery/heir", []), ("/recovery/led", 0)]
    return {
        "command-line": set(_command_line(str(binary), "polder", hidden_flags, cli)),
        "settings": {f"{key} = {value}" for key, value in settings.items()},
        "environment": {"POLDER_" + key.upper().replace(".", "_") for key in [*settings, "config"]},
        "client-environment": set(re.findall(r'"(POLDER_\w+)"', cli)),
        "consul-routes": {f"{method} /v1/{path}" for method, path in consul},
        "http-routes": {
            f"{port} {verb} {path}" for port in ("http", "etcd") for verb in ("GET", "POST") for path in paths
        },
        "grpc-methods": {name for name, _ in methods},
        "admin-requests": {f"{path} {json.dumps(body)}" for path, body in requests},
    }


def _source(commit, *folders):
    command = ["git", "grep", "-h", "", commit, "--", *folders]
    return subprocess.run(command, cwd=HERE.parents[1], capture_output=True, text=True, check=True).stdout


def _aliases(source, attribute):
    return re.findall(r'alias = "(.*?)"', "\n".join(re.findall(rf"#\[{attribute}\(.*", source)))


def _command_line(binary, command, hidden_flags, source):
    yield command
    for flag, lines in listed_flags(binary, command).items():
        if flag not in ("-h", "--help") or command == "polder":
            yield from lines
        if any("=" in line for line in lines):
            yield from (f"{command} {flag}={alias}" for alias in _aliases(source, "value"))
    for flag in hidden_flags:
        yield from (f"{command} {flag}", f"{command} {flag} VALUE")
    # Subcommands stand under one heading or several, before the arguments.
    listed = re.split(r"\n(?:Arguments|Options):\n", help_text(binary, command))[0].partition(":\n")[2]
    for name in re.findall(r"^  (\S+)", listed, re.MULTILINE):
        if name != "help":
            yield from _command_line(binary, f"{command} {name}", hidden_flags, source)
    if listed:
        yield from (f"{command} {alias}" for alias in _aliases(source, "command"))


def _settings(binary):
    settings, table = {}, ""
    for line in run(binary, "config", "print-default").stdout.splitlines():
        if header := re.fullmatch(r"(?:# )?\[([\w.]+)\]", line):
            table = header[1] + "."
        elif pair := re.match(r'# (\w+) = ("[^"]*"|\[.*?\]|[\w.]+)', line):
            settings[table + pair[1]] = pair[2]
    return settings
