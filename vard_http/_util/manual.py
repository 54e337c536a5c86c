"""Reads the installed manual, which messages cite as in `docs/guides/backups.md#restore`."""

import re
from pathlib import Path
from typing import Final

_PACKAGE: Final = Path(__file__).parents[1]

_FOLDERS: Final = ("", "start/", "guides/", "reference/", "benchmarks/")
"""A reference need not name these. The internals repeat some names of pages."""

_HEADING_OR_CODE: Final = re.compile(r"^```.*?^```|^(#+) ([^\n]*)", re.MULTILINE | re.DOTALL)
"""Matches code blocks too, so that a comment in one is not taken for a heading."""


class NotInManual(LookupError):
    """The manual has no such page or section. The message says which."""


def directory() -> Path:
    """Returns the folder of the pages. A wheel has it inside the package, and a clone beside it."""
    installed = _PACKAGE / "docs"
    return installed if installed.is_dir() else _PACKAGE.parent / "docs"


def pages() -> list[str]:
    """Returns the paths of all pages, relative to `directory`."""
    root = directory()
    return sorted(page.relative_to(root).as_posix() for page in root.rglob("*.md"))


def read(reference: str) -> str:
    """Returns the Markdown of a page, or of the section that follows `#`. Raises NotInManual.

    The reference may omit `docs/`, the page's folder and `.md`.
    """
    name, _, anchor = reference.partition("#")
    wanted = name.removeprefix("docs/").removesuffix(".md") + ".md"
    known = pages()  # Choosing among these keeps a path from leading out of the folder.
    page = next((folder + wanted for folder in _FOLDERS if folder + wanted in known), None)
    if page is None:
        raise NotInManual(f"the manual has no page {name!r}")
    text = (directory() / page).read_text("utf-8")
    if not anchor:
        return text
    if (section := _section(text, anchor)) is None:
        raise NotInManual(f"docs/{page} has no section {anchor!r}")
    return section


def _section(text: str, anchor: str) -> str | None:
    """Returns the text from a heading to the next one that is not below it."""
    headings = (match for match in _HEADING_OR_CODE.finditer(text) if match[1])
    start = next((heading for heading in headings if _anchor_of(heading[2]) == anchor), None)
    if start is None:
        return None
    ends = (heading.start() for heading in headings if len(heading[1]) <= len(start[1]))
    return text[start.start() : next(ends, len(text))].rstrip() + "\n"


def _anchor_of(title: str) -> str:
    return re.sub(r"[^\w -]", "", title).lower().replace(" ", "-")
