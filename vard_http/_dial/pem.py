"""Reads PEM files in the forms that editors, templates and Windows give them.

Text between the blocks is ignored, whatever its encoding. A file may have byte order marks, any
line endings and indentation.
"""

import base64
import binascii
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from vard_http._util.user_text import NOT_UTF8

_LINE_CHARACTERS: Final = 64
_BEGIN: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----")
_JOINED_BLOCKS: Final = re.compile(r"(?m)^([ \t]*-----END [A-Z0-9 ]+-----)(?=.)")
"""Concatenating files leaves this if the first one has no final line ending."""

_CERTIFICATE_LABELS: Final = ("CERTIFICATE", "TRUSTED CERTIFICATE", "X509 CERTIFICATE")


class Block(NamedTuple):
    """Holds one PEM block. Only encrypted keys of the old format have `headers`."""

    label: str
    headers: tuple[str, ...]
    der: bytes

    def encode(self) -> str:
        """Returns the block in the strict form that OpenSSL reads."""
        text = base64.b64encode(self.der).decode()
        body = [text[at : at + _LINE_CHARACTERS] for at in range(0, len(text), _LINE_CHARACTERS)]
        headers = [*self.headers, ""] if self.headers else []
        lines = [f"-----BEGIN {self.label}-----", *headers, *body, f"-----END {self.label}-----"]
        return "\n".join(lines) + "\n"


def parse_blocks(data: bytes) -> Iterator[Block]:
    """Yields the blocks of a file. As in Go, one that is damaged or commented out is skipped."""
    label = None
    lines: list[str] = []
    for line in _split_lines(data):
        if begin := _BEGIN.fullmatch(line):
            label = begin.group(1)
            lines = []
        elif label is not None and line == f"-----END {label}-----":
            if block := _decode_block(label, lines):
                yield block
            label = None
        else:
            lines.append(line)


def normalize(data: bytes) -> str:
    """Returns all blocks of a file in their strict form."""
    return "".join(block.encode() for block in parse_blocks(data))


def certificates(data: bytes) -> str:
    """Returns only the certificates of a file, in their strict form."""
    blocks = (block for block in parse_blocks(data) if block.label in _CERTIFICATE_LABELS)
    return "".join(block.encode() for block in blocks)


def describe_encoding(data: bytes) -> str:
    """Says that the blocks of a file are unreadable because of its encoding, or returns ""."""
    # In UTF-16, a zero byte follows each of the dashes around BEGIN.
    return NOT_UTF8 if b"-\0-\0-" in data else ""


def _split_lines(data: bytes) -> list[str]:
    text = data.decode(errors="replace")
    # A bundle has a byte order mark wherever one of the files that it was made of began.
    text = text.replace("\N{BYTE ORDER MARK}", "").replace("\r", "\n")
    return [line.strip() for line in _JOINED_BLOCKS.sub("\\1\n", text).split("\n")]


def _decode_block(label: str, lines: list[str]) -> Block | None:
    headers = tuple(line for line in lines if ":" in line and line.isascii())
    text = "".join(word for line in lines if line not in headers for word in line.split())
    try:
        return Block(label, headers, base64.b64decode(text.encode(), validate=True))
    except binascii.Error:
        return None
