"""Quotes the words of a command that is printed for a user to run."""

import shlex
from collections.abc import Iterable
from os import PathLike, fspath


def shell_word(word: str | bytes | PathLike[str]) -> str:
    """Returns one printable line that a shell reads as exactly `word`.

    A word that is not printable takes the form `$'...'` of bash, zsh and POSIX 2024. An older shell
    reads that as another word, but runs nothing.
    """
    text = word.decode(errors="surrogateescape") if isinstance(word, bytes) else fspath(word)
    if text.isprintable():
        # fish interprets a backslash even between single quotes.
        return r"\\".join(map(shlex.quote, text.split("\\")))
    return f"$'{''.join(map(_escape, text))}'"


def shell_line(words: Iterable[str]) -> str:
    """Returns the words as a command line."""
    return " ".join(map(shell_word, words))


def _escape(character: str) -> str:
    if character.isprintable() and character not in "'\\!":
        return character
    # Unlike \x, an octal escape has a fixed length in every shell.
    return "".join(f"\\{byte:03o}" for byte in character.encode(errors="surrogateescape"))
