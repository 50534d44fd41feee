"""The reference of the command line, from the `--help` of each command that is not hidden."""

import re
import subprocess
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path

from .markdown import escape, table

# An option that this many commands describe in the same words is listed once.
COMMON_FROM = 40

_HEADING = re.compile(r"^([A-Z][^\n:.]*):\n(?=  )", re.MULTILINE)
_COMMAND = re.compile(r"^  ([a-z][a-z-]*)  +(.+)$", re.MULTILINE)
# A description follows on the same line, or on lines that are indented further.
_OPTION = re.compile(r"^ {2,6}([-<\[]\S*(?: \S+)*)(.*(?:\n+ {8}.*)*)", re.MULTILINE)

Option = tuple[str, str]


@dataclass
class Help:
    """The parts of one command's help."""

    name: str
    about: str
    usage: str
    groups: dict[str, list[tuple[str, str]]] = field(default_factory=dict)
    options: list[Option] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def reference(binary: Path) -> str:
    """A section for each command, and one for the options that they share."""
    top, *commands = _walk(binary, [])
    counts = Counter(option for command in commands for option in command.options)
    common = [option for option, count in counts.items() if count >= COMMON_FROM]
    parts = [*_render(top, common), "## Common options", "Most commands that ask a node take these.", _options(common)]
    for command in commands:
        parts += [f"{'##' if command.name.count(' ') == 1 else '###'} {command.name}", *_render(command, common)]
    return "\n\n".join(parts)


def _walk(binary: Path, words: list[str]) -> Iterator[Help]:
    # Help shows the values of environment variables, and the name under which the program was started.
    text = subprocess.check_output(["polder", *words, "--help"], executable=binary, env={}, encoding="utf-8")
    command = _parse(" ".join(["polder", *words]), text)
    yield command
    for name, _ in chain.from_iterable(command.groups.values()):
        yield from _walk(binary, [*words, name])


def _parse(name: str, text: str) -> Help:
    about, rest = text.split("Usage: ", 1)
    usage, rest = rest.split("\n\n", 1)
    command = Help(name, about.strip(), re.sub(r"\n +", "\n", usage))
    for section in re.split(r"\n\n+(?=\S)", rest.strip()):
        body = _HEADING.sub("", section, count=1)
        if _OPTION.match(body):
            options = ((flag, _sentences(meaning)) for flag, meaning in _OPTION.findall(body))
            command.options += [option for option in options if not option[0].endswith("--help")]
        elif all(_COMMAND.match(line) and line.split()[0] != "polder" for line in body.splitlines()):
            heading = section.partition(":")[0]
            command.groups[heading] = [entry for entry in _COMMAND.findall(body) if entry[0] != "help"]
        elif not section.startswith("Exit codes:\n"):  # The page has a table of them, with links.
            command.notes.append(section)
    if not command.groups and re.search(r"[<\[]COMMAND[>\]]$", usage):
        raise ValueError(f"found no subcommands in the help of `{name}`")
    return command


def _render(command: Help, common: Collection[Option]) -> Iterator[str]:
    yield escape(command.about)
    yield f"```text\n{command.usage}\n```"
    for heading, commands in command.groups.items():
        if len(command.groups) > 1:
            yield f"**{heading}**"
        prefix = command.name.replace(" ", "-")
        rows = [(f"[`{name}`](#{prefix}-{name})", escape(about)) for name, about in commands]
        yield table(("command", "purpose"), rows)
    if own := [option for option in command.options if option not in common]:
        yield _options(own)
    for note in command.notes:
        yield f"```text\n{note}\n```" if "\n" in note else escape(note)


def _options(options: list[Option]) -> str:
    return table(("argument", "meaning"), [(f"`{flag}`", escape(meaning)) for flag, meaning in options])


def _sentences(description: str) -> str:
    """One line, which is the same for clap's short and long layout."""
    text = re.sub(r"\[env: (\w+)=?\]", r"\nVariable: `\1`\n", description)
    text = re.sub(r"\[default: ([^\]]+)\]", r"\nDefault: \1\n", text)
    text = re.sub(r"\[(possible values|aliases|alias): ([^\]]+)\]", lambda m: f"\n{m[1].capitalize()}: {m[2]}", text)
    lines = (re.sub(r"^- ([\w.-]+)", r"`\1`", line.strip()) for line in text.splitlines())
    return " ".join(line if line.endswith((".", ":")) else f"{line}." for line in lines if line)
