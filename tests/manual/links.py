"""Finds links that lead nowhere: on pages, in source files and in the built book."""

import os
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote

from .markdown import DOCS, ROOT, anchors, is_local, links, read, resolve

# Released binaries print these paths. Each is a short page that links to its text, and a redirect in book.toml.
FORWARDING_PAGES = {DOCS / name for name in ("access.md", "encryption.md", "tls.md")}

_SOURCE_FOLDERS = (".ci", ".github", "crates", "deploy", "docs", "examples", "tests", "xtask")
_BUILD_FOLDERS = {"__pycache__", "node_modules", "target"}
_DOCS_PATH = re.compile(r"(?<!\w)(?<!\w/)docs/[\w/-]+\.(?:md|svg|png)(?:#[\w-]+)?")


def broken_on_pages() -> list[str]:
    """The links of all Markdown files whose file or heading does not exist."""
    return [
        f"{page.relative_to(ROOT)}: {target}"
        for page in _sources()
        if page.suffix == ".md"
        for target in links(read(page))
        if not _exists(*resolve(page, target))
    ]


def broken_in_sources() -> list[str]:
    """The paths into the manual that any file names, in code, comments or prose, and that do not exist."""
    return [
        f"{file.relative_to(ROOT)}: {target}"
        for file in _sources()
        for target in _DOCS_PATH.findall(file.read_text(encoding="utf-8", errors="replace"))
        if not _exists(*resolve(ROOT / "README.md", target))
    ]


def broken_in_book(book: Path) -> list[str]:
    """The links and images of the rendered chapters whose file or anchor does not exist."""
    return [
        f"{page.relative_to(book)}: {target}"
        for page in sorted(book.rglob("*.html"))
        for target in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^"]+)"', read(page))
        if is_local(target) and not _exists(*resolve(page, unquote(target)))
    ]


def unlisted_pages() -> list[Path]:
    """The pages that the table of contents lacks."""
    summary = DOCS / "SUMMARY.md"
    listed = {resolve(summary, target)[0] for target in links(read(summary))}
    return sorted(set(DOCS.rglob("*.md")) - listed - FORWARDING_PAGES - {summary})


def _sources() -> Iterator[Path]:
    yield from (file for file in ROOT.iterdir() if file.is_file())
    for top in _SOURCE_FOLDERS:
        for folder, subfolders, names in os.walk(ROOT / top):
            subfolders[:] = sorted(set(subfolders) - _BUILD_FOLDERS)
            yield from (Path(folder, name) for name in sorted(names))


def _exists(file: Path, anchor: str) -> bool:
    return file.is_file() and anchor in _anchors(file) if anchor else file.exists()


@cache
def _anchors(file: Path) -> set[str]:
    return set(re.findall(r' id="([^"]+)"', read(file))) if file.suffix == ".html" else anchors(read(file))
