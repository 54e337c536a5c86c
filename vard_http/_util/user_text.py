"""Reads the text and the passwords that users save with an editor or a shell."""

from pathlib import Path
from typing import Final

from vard_http._util.invisible import INVISIBLE

NOT_UTF8: Final = "is not text in UTF-8; save it in that encoding"


def decode_text(content: bytes, name: object) -> str:
    """Decodes UTF-8, and drops a byte order mark. Raises ValueError, which begins with `name`."""
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(f"{name} {NOT_UTF8}") from None


def read_password_file(path: Path) -> str:
    """Returns the password in a file, or "" if it has none. Raises OSError and ValueError."""
    return password_in(decode_text(path.read_bytes(), path), path)


def password_in(text: str, name: object) -> str:
    """Returns the only line that is not blank, without invisible characters at its ends.

    Spaces belong to the password. Raises ValueError, which begins with `name`.
    """
    lines = [line.strip(INVISIBLE) for line in text.split("\n")]
    password = "\n".join(line for line in lines if line.strip())
    if any(character < " " and character != "\t" for character in password):
        raise ValueError(
            f"{name} has several lines or a control character; give only the password, in UTF-8"
        )
    return password
