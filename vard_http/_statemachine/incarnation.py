"""Replicates the ID of the cluster's incarnation (raft/incarnation.py).

It takes two entries. The first proposes an ID. The second is written once that one is committed,
and repeats it with its index. A restarted member does not know how much of its log is committed,
but the mere presence of the second entry shows it that the ID is final.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from vard_http.raft.incarnation import Incarnation

KIND: Final = "history id 0.9.0"

encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder(Incarnation).decode
_decode_chunk: Final = msgspec.msgpack.Decoder(tuple[Incarnation, bool]).decode


class IncarnationApplier:
    """Records the cluster's incarnation. It implements `appliers.Applier`.

    The first proposal wins; only a forced cluster replaces it.
    """

    is_persistent = False
    kinds = (KIND,)

    def __init__(self) -> None:
        self.incarnation: Incarnation | None = None
        self.is_confirmed = False

    @property
    def size(self) -> int:
        return sum(map(len, self.freeze()))

    def check(self, kind: str, body: bytes) -> None:
        raise ValueError("only the leader proposes the ID of the incarnation")

    def apply(self, index: int, kind: str, body: bytes) -> int:
        incarnation = decode(body)
        if incarnation.index:
            self.incarnation = incarnation
            self.is_confirmed = True
        elif self.incarnation is None:
            self.incarnation = msgspec.structs.replace(incarnation, index=index)
        return index

    def freeze(self) -> Iterator[bytes]:
        return iter(
            [] if self.incarnation is None else [encode((self.incarnation, self.is_confirmed))]
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.incarnation, self.is_confirmed = next(map(_decode_chunk, chunks), (None, False))

    def digest(self) -> Iterator[str]:
        """Yields an empty digest, because the ID is not data: an exact restore has another one."""
        yield ""
