"""Finds what a shell would have removed or expanded, in a value that has passed through none.

Docker's env files, the `args` of a Pod and systemd's units all deliver such values.
"""

import re
from typing import Final

_QUOTES: Final = tuple(
    "\"'`\N{LEFT DOUBLE QUOTATION MARK}\N{RIGHT DOUBLE QUOTATION MARK}"
    "\N{LEFT SINGLE QUOTATION MARK}\N{RIGHT SINGLE QUOTATION MARK}"
)


def is_quoted(text: str) -> bool:
    return len(text) > 1 and text.startswith(_QUOTES) and text.endswith(_QUOTES)


def describe_mistyped_path(text: str) -> str | None:
    """Says why `text` is hardly meant as the relative path that it is."""
    if text.startswith(_QUOTES):
        cause = "the quotes are part of the path"
    elif text != text.lstrip():
        cause = "the path begins with white space"
    elif re.match(r"~(/|$)|\$[({]?[A-Z_]", text):
        cause = "no shell has expanded the ~ or the variable in the path"
    elif re.match(r"[A-Za-z][A-Za-z0-9+]*:/", text):
        cause = "expected a path, not a URL"
    else:
        return None
    return f"{cause}; if that really is its name, put ./ before it"
