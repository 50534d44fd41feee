"""The generated sections of docs/reference/benchmarks.md. A run replaces the rows that it measured and keeps the rest.

A section holds one or more tables, and below them the setups (profile, machine, peers, runs) that measured its rows.
The first cell of each line names its row. The page gets rounded figures; exact ones and targets go to the terminal.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/benchmarks.md"
END = "<!-- end of what is measured -->"
# The columns of most sections.
HEADINGS = [("work", "Polder", "peer", "ratio")]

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


def excerpt(section: Section, headings: Sequence[Sequence[str]], measured: Entry) -> Entry:
    """The columns that `section` publishes of a measurement with these `headings`, rounded."""
    tables = []
    for wanted, names, lines in zip(section.headings, headings, measured.tables, strict=False):
        records = [dict(zip(names, cells, strict=True)) for cells in lines]
        tables.append([[cell[name] if name == "work" else rounded(cell[name]) for name in wanted] for cell in records])
    return Entry(tables, measured.setup)


def rounded(text: str) -> str:
    """Rounds each figure to two significant digits, and a ratio below 1 to one: runs differ by more than that."""

    def figure(match: re.Match[str]) -> str:
        value = float(match[0].replace(",", ""))
        digits = 1 if value < 1 and text.startswith(" ×", match.end()) else 2
        return format(float(f"{value:.{digits}g}"), ",.15g")

    return re.sub(r"\b\d+(?:,\d{3})*(?:\.\d+)?", figure, text)


def published(section: Section) -> dict[str, Entry]:
    """The rows that the page has in a section."""
    return parse(section, PAGE.read_text(encoding="utf-8").split(section.begin)[1].split(END)[0])


def update(section: Section, row: str, entry: Entry, page: Path = PAGE) -> None:
    """Replaces one row on the page."""
    before, rest = page.read_text(encoding="utf-8").split(section.begin)
    block, after = rest.split(END, 1)
    text = render(section, parse(section, block) | {row: entry})
    page.write_text(f"{before}{section.begin}\n\n{text}\n\n{END}{after}", encoding="utf-8")


def render(section: Section, entries: dict[str, Entry]) -> str:
    """The tables and their setups as Markdown."""
    rows = [row for row in section.rows if row in entries]
    blocks = []
    for index, heading in enumerate(section.headings):
        lines = [["row", *heading], *([f"`{row}`", *cells] for row in rows for cells in entries[row].tables[index])]
        text = [f"| {' | '.join(cells)} |" for cells in lines]
        blocks.append("\n".join([text[0], "|---" * len(lines[0]) + "|", *text[1:]]))
    setups = dict.fromkeys(entries[row].setup for row in rows)
    for setup in setups:
        names = ", ".join(f"`{row}`" for row in rows if entries[row].setup == setup)
        blocks.append(f"Setup: {setup}" if len(setups) == 1 else f"Setup of {names}: {setup}")
    return "\n\n".join(blocks)


def parse(section: Section, text: str) -> dict[str, Entry]:
    """The inverse of `render`."""
    entries: dict[str, Entry] = {}
    for index, table in enumerate(re.findall(r"(?:^\|.*\n?)+", text, re.MULTILINE)):
        for line in table.splitlines()[2:]:
            name, *cells = (cell.strip() for cell in line.split("|")[1:-1])
            entry = entries.setdefault(name.strip("`"), Entry([[] for _ in section.headings], ""))
            entry.tables[index].append(cells)
    for names, setup in re.findall(r"^Setup([^:]*): (.+)$", text, re.MULTILINE):
        for row in re.findall(r"`(.+?)`", names) or entries:
            entries[row].setup = setup
    return entries
