"""Raises v2's index and v3's revision in a running cluster, after a restore or before an import.

Clients that come from the other cluster then never see a counter go back. No earlier event is kept,
so their watches fail instead of missing changes.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Final

import msgspec

from vard_http._statemachine.members import RESTORED_COUNTER_PATH
from vard_http._statemachine.mvcc.log.apply import KIND_BUMP, V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import Node, Store

MAX_COUNTER: Final = (1 << 63) - (1 << 48)
"""A revision is a signed 64-bit number, and later writes need some of that range too."""

DEFAULT_BUMP: Final = 1_000_000_000
"""A cluster at full speed needs hours for this many writes."""

FIRST_CLOCK_COUNTER: Final = 10**12
"""A counter that is this high comes from the clock, which has passed it in April 2026."""

_CLOCK_START_NS: Final = 1_767_225_600 * 10**9
"""This is 2026-01-01 UTC. It and the next constant must not change, or counters could go back."""

_NANOSECONDS_PER_COUNT: Final = 10_000
"""No cluster makes 100,000 writes a second. Lua prints the result exactly until 2057."""

CLOCK_COUNTS_PER_SECOND: Final = 10**9 // _NANOSECONDS_PER_COUNT

_Counter = Annotated[int, msgspec.Meta(ge=0, le=MAX_COUNTER)]


class Bump(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Holds the new counters. One that is already as high stays as it is."""

    v2_index: _Counter = 0
    revision: _Counter = 0


encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Bump).decode


def clock_counter(time_ns: int) -> int:
    return (time_ns - _CLOCK_START_NS) // _NANOSECONDS_PER_COUNT


def clock_offset(amount: int) -> int | None:
    """Returns how far above the clock's value a --bump-revision of `amount` raises a counter.

    Returns None for a small amount, which is added exactly, as by etcdutl.
    """
    if amount < DEFAULT_BUMP:
        return None
    return 0 if amount == DEFAULT_BUMP else amount


def counter_after_restore(highest: int, now_ns: int, offset: int = 0) -> int:
    """Returns the value at which both counters continue, if the higher one is at `highest`.

    The clock's value rises faster than any cluster's. So it is above all that clients have seen,
    however many restores there were, unless the clock is wrong. `offset` is added to it.
    """
    by_clock = clock_counter(now_ns) + offset
    return min(by_clock if by_clock > highest else highest + DEFAULT_BUMP, MAX_COUNTER)


def pending_revision(v2: Store, v3: MvccStore) -> int:
    """Returns the value to which a restored cluster has yet to raise its revision, or 0.

    A cluster that has since become a standby has its source's revisions.
    """
    node = v2.peek(RESTORED_COUNTER_PATH)
    value = (node.value or b"") if isinstance(node, Node) else b""
    counter = int(value) if value.isdigit() else 0
    return counter if counter > v3.revisions.revision and v3.standby is None else 0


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
