"""Raises v2's index and v3's revision in a running cluster, before an import writes to it.

Clients that come from the other cluster then never see a counter go back. As after a restore, no
earlier event is kept, so their watches fail instead of missing changes.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final

import msgspec

from vard_http._statemachine.mvcc.log.apply import KIND_BUMP, V3Applier
from vard_http._statemachine.v2 import Store

MAX_COUNTER: Final = (1 << 63) - (1 << 48)
"""A revision is a signed 64-bit number, and later writes need some of that range too."""

_Counter = Annotated[int, msgspec.Meta(ge=0, le=MAX_COUNTER)]


class Bump(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Holds the new counters. One that is already as high stays as it is."""

    v2_index: _Counter = 0
    revision: _Counter = 0


encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Bump).decode


class BumpApplier:
    """Applies a Bump to both stores. It implements `appliers.Applier`, but has no state."""

    is_persistent = False
    kinds = (KIND_BUMP,)
    size = 0

    def __init__(self, v2: Store, v3: V3Applier) -> None:
        self._v2 = v2
        self._v3 = v3
        self.on_apply: Callable[[int], None] = lambda index: None

    def check(self, kind: str, body: bytes) -> None:
        _decode(body)

    def apply(self, index: int, kind: str, body: bytes) -> int:
        bump = _decode(body)
        if bump.v2_index > self._v2.index:
            self._v2.skip_to(bump.v2_index)
        self._v3.apply(index, kind, b"%d" % bump.revision)
        self.on_apply(index)
        return index

    def freeze(self) -> Iterator[bytes]:
        return iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        pass

    def digest(self) -> Iterator[str]:
        yield ""
