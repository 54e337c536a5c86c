"""Encodes the v2 nodes that `GET /vard/backup?v2-subtree=KEY` sends to `vardctl dump`.

Each line but the last is a JSON array of nodes. The last has the etcd index, and shows that nothing
was cut off. This module imports nothing of the server, which would double the time of a small dump.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

Row = tuple[bytes, bytes | None, int, int]
"""Holds a node's path, its value or None for a directory, its modifiedIndex and its expiry time."""

HAS_HIDDEN_NODES: Final = "there are hidden nodes, which only the role root may list"

_LINE_BYTES: Final = 64 << 10
_ROW_OVERHEAD_BYTES: Final = 40


class _End(msgspec.Struct):
    index: int


def encode(rows: Iterable[Row], index: int) -> Iterator[bytes]:
    """Yields the lines for the nodes of a store at the etcd index `index`."""
    line: list[Row] = []
    size = 0
    for row in rows:
        line.append(row)
        size += len(row[0]) + len(row[1] or b"") + _ROW_OVERHEAD_BYTES
        if size >= _LINE_BYTES:
            yield msgspec.json.encode(line) + b"\n"
            line = []
            size = 0
    yield msgspec.json.Encoder().encode_lines([line, _End(index)])


def decode(body: bytes) -> tuple[list[Row], int]:
    """Returns the nodes and the etcd index. Raises msgspec.DecodeError."""
    lines, _, last = body.rstrip().rpartition(b"\n")
    index = msgspec.json.decode(last, type=_End).index
    decoder = msgspec.json.Decoder(list[Row])
    return [row for line in decoder.decode_lines(lines) for row in line], index
