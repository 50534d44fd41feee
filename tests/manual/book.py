"""The mdBook preprocessor, which lets the same links work in the repository and in the book.

Chapters from outside the book's folder move into it, each README becomes an index, and a link to a source file
becomes that file's path.
"""

import json
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

from .markdown import DOCS, ROOT, replace_links, resolve


def main() -> None:
    """Reads the book from standard input, and writes it to standard output."""
    if sys.argv[1:2] == ["supports"]:
        return
    _context, book = json.load(sys.stdin.buffer)
    chapters = {(DOCS / chapter["path"]).resolve(): chapter for chapter in _chapters(book["items"])}
    for page, chapter in chapters.items():
        chapter["content"] = _relink(page, chapter["content"], chapters)
        chapter["path"] = str(_path_in_book(page))
    json.dump(book, sys.stdout)


def _chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from _chapters(item["Chapter"]["sub_items"])


def _path_in_book(file: Path) -> Path:
    path = file.relative_to(DOCS if file.is_relative_to(DOCS) else ROOT)
    return path.with_stem("index") if path.stem == "README" else path


def _relink(page: Path, text: str, chapters: Collection[Path]) -> str:
    def link(label: str, target: str) -> str:
        file, anchor = resolve(page, target)
        if file == DOCS / "SUMMARY.md":
            return label
        if file in chapters or file.is_relative_to(DOCS):
            path = os.path.relpath(_path_in_book(file), _path_in_book(page).parent)
            return f"[{label}]({path}#{anchor})" if anchor else f"[{label}]({path})"
        source = os.path.relpath(file, ROOT)
        return f"`{source}`" if source.endswith(label.strip("`")) else f"{label} (`{source}`)"

    return replace_links(text, link)


if __name__ == "__main__":
    main()
