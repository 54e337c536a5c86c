"""Encodes the v2 nodes that `GET /vard/backup?v2-subtree=KEY` sends to `vardctl dump`.

Each line but the last is a JSON array of nodes. The last has the etcd index, and shows that nothing
was cut off. This module imports nothing of the server, which would double the time of a small dump.

The nodes are sorted by path, so that a client can write each line as it arrives. Up to 0.14 they
were not, and the response had no `INDEX_HEADER`.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

Row = tuple[bytes, bytes | None, int, int]
"""Holds a node's path, its value or None for a directory, its modifiedIndex and its expiry time."""

HAS_HIDDEN_NODES: Final = "there are hidden nodes, which only the role root may list"

INDEX_HEADER: Final = "X-Etcd-Index"

_LINE_BYTES: Final = 64 << 10
_ROW_OVERHEAD_BYTES: Final = 40


class _End(msgspec.Struct):
    index: int


_LINE_DECODER: Final = msgspec.json.Decoder(list[Row] | _End)


def encode(rows: Iterable[Row | None], index: int) -> Iterator[bytes]:
    """Yields the lines for the nodes of a store at the etcd index `index`. None ends a line."""
    line: list[Row] = []
    size = 0
    for row in rows:
        if row is not None:
            line.append(row)
            size += len(row[0]) + len(row[1] or b"") + _ROW_OVERHEAD_BYTES
        if row is None or size >= _LINE_BYTES:
            yield msgspec.json.encode(line) + b"\n"
            line = []
            size = 0
    yield msgspec.json.Encoder().encode_lines([line, _End(index)])


def decode_lines(lines: Iterable[bytes]) -> Iterator[list[Row]]:
    """Yields the nodes of each line that has any. Raises msgspec.DecodeError."""
    decoded = None
    for line in lines:
        decoded = _LINE_DECODER.decode(line)
        if isinstance(decoded, list) and decoded:
            yield decoded
    if not isinstance(decoded, _End):
        raise msgspec.DecodeError("the list of nodes is cut short")


def decode(body: bytes) -> tuple[list[Row], int]:
    """Returns all nodes and the etcd index. Raises msgspec.DecodeError."""
    lines = body.splitlines()
    rows = [row for line in decode_lines(lines) for row in line]
    return rows, msgspec.json.decode(lines[-1], type=_End).index
