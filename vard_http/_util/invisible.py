"""Finds the invisible characters that editors and copying leave in settings."""

from collections.abc import Mapping
from typing import Final

_CAUSES: Final = {
    "\r": "a carriage return (\\r): save its file with Unix line ends",
    "\n": "a line break (\\n): write it without one, as `printf %s` does",
    "\N{BYTE ORDER MARK}": "a byte order mark (U+FEFF): save its file as UTF-8 without one",
    "\N{ZERO WIDTH SPACE}": "a zero-width space (U+200B): type it again",
}
INVISIBLE: Final = "".join(_CAUSES)


def describe_invisible(text: str) -> str | None:
    """Names such a character at either end of `text`, with the remedy."""
    return _CAUSES.get(text[:1]) or _CAUSES.get(text[-1:])


def clean_variables(environ: Mapping[str, str], prefixes: tuple[str, ...]) -> dict[str, str]:
    """Returns the variables with these prefixes, without such characters around names or values."""
    pairs = ((name.strip(INVISIBLE), value.strip(INVISIBLE)) for name, value in environ.items())
    return {name: value for name, value in pairs if name.startswith(prefixes)}
