"""The generated sections of docs/benchmarks.md. A run replaces the lines of the rows that it measured and keeps the rest.

A section holds one or more tables. The first cell of each line names its row. The last cell in the first table is the
number of a setup (profile, machine, peers, runs) in the list below the tables, so rows of different runs can coexist.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/benchmarks.md"
END = "<!-- end of what is measured -->"

# The lines of one table, each as its cells.
Lines = list[list[str]]


@dataclass(frozen=True)
class Section:
    """`rows` gives the order of the lines, and `headings` the columns of each table after the row's name."""

    name: str
    rows: Sequence[str]
    headings: Sequence[Sequence[str]]

    @property
    def begin(self) -> str:
        """The comment that opens the section."""
        return f"<!-- {self.name}: written by `cargo xtask bench` -->"


@dataclass
class Entry:
    """One row's lines in each table of its section, and the setup that measured them."""

    tables: list[Lines]
    setup: str


def update(section: Section, row: str, entry: Entry, page: Path = PAGE) -> None:
    """Replaces one row on the page."""
    before, rest = page.read_text(encoding="utf-8").split(section.begin)
    block, after = rest.split(END, 1)
    text = render(section, parse(section, block) | {row: entry})
    page.write_text(f"{before}{section.begin}\n\n{text}\n\n{END}{after}", encoding="utf-8")


def render(section: Section, entries: dict[str, Entry]) -> str:
    """The tables and their setups as Markdown."""
    rows = [row for row in section.rows if row in entries]
    setups = list(dict.fromkeys(entries[row].setup for row in rows))
    blocks = []
    for index, heading in enumerate(section.headings):
        lines = [["row", *heading, "setup"] if index == 0 else ["row", *heading]]
        for row in rows:
            setup = [str(setups.index(entries[row].setup) + 1)] if index == 0 else []
            lines += [[f"`{row}`", *cells, *setup] for cells in entries[row].tables[index]]
        text = [f"| {' | '.join(cells)} |" for cells in lines]
        blocks.append("\n".join([text[0], "|---" * len(lines[0]) + "|", *text[1:]]))
    blocks.append("\n".join(f"{number}. {setup}" for number, setup in enumerate(setups, 1)))
    return "\n\n".join(blocks)


def parse(section: Section, text: str) -> dict[str, Entry]:
    """The inverse of `render`."""
    setups = dict(re.findall(r"^(\d+)\. (.+)$", text, re.MULTILINE))
    entries: dict[str, Entry] = {}
    for index, table in enumerate(re.findall(r"(?:^\|.*\n?)+", text, re.MULTILINE)):
        for line in table.splitlines()[2:]:
            name, *cells = (cell.strip() for cell in line.split("|")[1:-1])
            entry = entries.setdefault(name.strip("`"), Entry([[] for _ in section.headings], ""))
            if index == 0:
                entry.setup = setups[cells.pop()]
            entry.tables[index].append(cells)
    return entries
