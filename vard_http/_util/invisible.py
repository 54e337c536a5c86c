"""Finds the invisible characters that editors and copying leave in settings."""

from collections.abc import Mapping
from typing import Final

from vard_http._util.files import to_utf8

_CAUSES: Final = {
    "\r": "a carriage return (\\r): save its file with Unix line ends",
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


def password_in(content: bytes) -> str:
    """Returns the one line of a password file. Spaces belong to it. Raises ValueError."""
    try:
        lines = [line.strip(INVISIBLE) for line in to_utf8(content).decode().split("\n")]
    except UnicodeError:
        raise ValueError("it is not text in UTF-8 or UTF-16") from None
    password = "\n".join(line for line in lines if line.strip())
    if any(character < " " and character != "\t" for character in password):
        raise ValueError("it has several lines or a control character, not just the password")
    return password
