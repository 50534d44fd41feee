"""The Markdown that the manual uses: links, headings, code blocks and tables."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"

_FENCE = r"^ *```(?s:.*?)^ *```"
# Code is matched first, so that nothing inside it counts as a link or a heading.
_LINK = re.compile(rf"{_FENCE}|`[^`\n]*`|\[((?:`[^`\n]*`|[^\[\]`])*)\]\(([^)\s]+)\)", re.MULTILINE)
_HEADING = re.compile(rf"{_FENCE}|^#+ (.+)$", re.MULTILINE)


def read(page: Path) -> str:
    """The text of a page, whatever the locale."""
    return page.read_text(encoding="utf-8")


def is_local(target: str) -> bool:
    """Whether a link's target is a path or an anchor, as opposed to a URL."""
    return not re.match(r"[a-z]+:", target)


def links(text: str) -> list[str]:
    """The targets of all local links and images."""
    return [target for _, target in _LINK.findall(text) if target and is_local(target)]


def replace_links(text: str, replacement: Callable[[str, str], str]) -> str:
    """Replaces each local link with `replacement(label, target)`."""
    return _LINK.sub(lambda link: replacement(link[1], link[2]) if link[2] and is_local(link[2]) else link[0], text)


def resolve(page: Path, target: str) -> tuple[Path, str]:
    """The file and the anchor that a link on `page` leads to."""
    path, _, anchor = target.partition("#")
    return (page.parent / path).resolve() if path else page, anchor


def anchors(text: str) -> set[str]:
    """The anchors of a page's headings. Repeated headings are numbered, as on GitHub."""
    titles = (replace_links(title, lambda label, _: label) for title in _HEADING.findall(text) if title)
    counts = Counter(re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles)
    return {f"{slug}-{n}" if n else slug for slug, count in counts.items() for n in range(count)}


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table. Cells may contain line breaks and `|`."""

    def line(cells: Sequence[str]) -> str:
        return "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"

    return "\n".join([line(headings), "|---" * len(headings) + "|", *map(line, rows)])


def escape(text: str) -> str:
    """Keeps plain text from being read as emphasis or HTML. Its code spans stay."""
    return re.sub(r"`[^`]*`|([*<~\\])", lambda match: f"\\{match[1]}" if match[1] else match[0], text)
