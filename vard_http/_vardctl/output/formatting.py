"""Formats values, times and tables for the output."""

import base64
import sys
from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

from vard_http._util.escapes import one_line
from vard_http._util.formatting import UNKNOWN, printable_path

ELLIPSIS: Final = "..."

_PIPE_COLUMNS: Final = 100
_MAX_UTF8_CHARACTER_BYTES: Final = 4


def output_width() -> int:
    """Returns the width of the terminal, or a fixed width if standard output is redirected."""
    import shutil  # It imports four compression libraries, and `get` and `set` need none of it.

    return shutil.get_terminal_size().columns if sys.stdout.isatty() else _PIPE_COLUMNS


def shorten(value: bytes, width: int) -> str:
    """Returns `value` as one line of at most `width` characters, with an ellipsis if it was cut."""
    # A value can have megabytes, so only a prefix that is sure to overflow the line is decoded.
    max_bytes = _MAX_UTF8_CHARACTER_BYTES * (width + 1)
    text = printable_path(value[:max_bytes])
    if len(value) <= max_bytes and len(text) <= width:
        return text
    return text[: max(width - len(ELLIPSIS), 0)] + ELLIPSIS


def column_widths(rows: Sequence[Sequence[str]]) -> list[int]:
    """Returns the width of the widest cell in each column."""
    return [max(map(_width, map(one_line, column))) for column in zip(*rows, strict=True)]


def format_row(row: Sequence[str], widths: Sequence[int]) -> str:
    """Returns the cells left-aligned in their columns, two spaces apart."""
    cells = zip(map(one_line, row), widths, strict=True)
    padded = (cell + " " * (width - _width(cell)) for cell, width in cells)
    return "  ".join(padded).rstrip()


def _width(text: str) -> int:
    """Returns how many columns of a terminal `text` takes. A wide character takes two."""
    from rich.cells import cell_len  # Most commands print no table, and start faster without rich.

    return cell_len(text)


def format_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Returns the header and the rows as lines with aligned columns."""
    widths = column_widths([header, *rows])
    return "\n".join(format_row(row, widths) for row in (header, *rows))


def format_filled_columns(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Works like `format_table`, but leaves out the columns in which no row has a value."""
    columns = [column for column in zip(header, *rows, strict=True) if set(column[1:]) != {UNKNOWN}]
    kept_header, *kept_rows = zip(*columns, strict=True)
    return format_table(kept_header, kept_rows)


def format_time(seconds: float) -> str:
    """Returns a time in seconds since 1970 as the local date and time."""
    return datetime.fromtimestamp(seconds).strftime("%Y-%m-%d %H:%M:%S")


def encode_field(name: str, content: bytes) -> dict[str, Any]:
    """Returns a field for JSON or YAML: a string, or `NAME_base64` if the content is not UTF-8."""
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}
