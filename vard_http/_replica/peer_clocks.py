"""Compares this member's clock with its peers', for the times of changes and for v2's TTLs.

A wrong clock can be corrected, or its member be gone, long before somebody asks for a time. So the
doubt is stored with each change. No clock is taken for the right one, as even most can be wrong.

A TTL begins at a time that a majority of the voters' clocks have not passed, and ends once a
majority have reached its end. Two majorities share a clock, and on it the whole TTL has elapsed.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection
from itertools import compress
from typing import Final, NamedTuple

from vard_http._replica.clock import Clock
from vard_http._undo.moments import DOUBT_DIGITS, MAX_DISORDER_NANOSECONDS, with_doubt
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND, NANOSECONDS_PER_SECOND

INTERVAL_SECONDS: Final = 5.0
"""Peers are asked this often. A member notices a jump of its own clock at once."""

_MIN_DOUBT: Final = min(DOUBT_DIGITS)
_MAX_DOUBT: Final = max(DOUBT_DIGITS)

type ReadClock = Callable[[int], Awaitable[tuple[int, int] | None]]
"""Returns bounds of a member's time in nanoseconds since 1970, or None if it does not respond."""


class _Bounds(NamedTuple):
    low_ns: float
    high_ns: float


_ANY: Final = _Bounds(-math.inf, math.inf)


class PeerClocks:
    """Knows each peer's wall clock by its *origin*, its time when our monotonic clock was 0.

    An origin stays valid when this member's own wall clock jumps.
    """

    def __init__(self, clock: Clock) -> None:
        self.compared = asyncio.Event()
        """Is set once a peer has answered, or all have been asked."""
        self._clock = clock
        self._origins: dict[int, _Bounds] = {}
        self._agreed_low_ns, self._agreed_high_ns = _ANY
        """An origin within these bounds agrees with those of all peers."""
        self._voting_peers: Collection[int] = ()
        self._majority_low_ns, self._majority_high_ns = _ANY
        """Enough voters for a majority with this member may be at or before the first origin, and
        enough at or after the second. If too few have answered, all of those are."""
        self._awaits_answers = False

    def stamp(self, now_ns: int) -> int:
        """Returns the time to store with a change, given the one that was just read.

        Every write calls this, so it uses only simple operations unless the clocks disagree.
        """
        if self._agreed_high_ns != math.inf:  # Otherwise there is no clock to compare with.
            origin_ns = now_ns - self._clock.monotonic() * NANOSECONDS_PER_SECOND
            if not self._agreed_low_ns <= origin_ns <= self._agreed_high_ns:
                return with_doubt(now_ns, self._largest_error_ns(origin_ns))
        if _MIN_DOUBT <= now_ns % NANOSECONDS_PER_MILLISECOND <= _MAX_DOUBT:
            return now_ns + len(DOUBT_DIGITS)  # These digits would keep it from expiring.
        return now_ns

    def start_of_ttl(self, now_ns: int) -> int:
        """Returns `now_ns`, or a later time if too many clocks are ahead of this member's."""
        earliest_ns = self._majority_low_ns + self._clock.monotonic() * NANOSECONDS_PER_SECOND
        return int(earliest_ns) if earliest_ns > now_ns else now_ns

    def stamp_expiry(self, now_ns: int) -> int:
        """Returns the time up to which TTLs have ended, or 0 while the first answer is awaited."""
        if self._awaits_answers and not self.compared.is_set():
            return 0
        shift_ns = int(min(0, self._majority_high_ns - now_ns + self._monotonic_ns()))
        return self.stamp_shifted(now_ns + shift_ns, shift_ns)

    def stamp_shifted(self, time_ns: int, shift_ns: int) -> int:
        """Works like `stamp` for a time that is `shift_ns` ahead of this member's clock."""
        if abs(shift_ns) <= MAX_DISORDER_NANOSECONDS:
            return self.stamp(time_ns)
        error_ns = self._largest_error_ns(time_ns - self._monotonic_ns())
        return with_doubt(time_ns, max(error_ns, abs(shift_ns)))

    def median(self, now_ns: int) -> int:
        """Returns the middle one of the known clocks, or the later of two in the middle."""
        offsets_ns = sorted([0, *(min(max(low, 0), high) for low, high in self.offsets(now_ns))])
        return now_ns + offsets_ns[len(offsets_ns) // 2]

    def _largest_error_ns(self, origin_ns: float) -> float:
        errors_ns = (abs(bound - origin_ns) for each in self._origins.values() for bound in each)
        return max(errors_ns, default=math.inf)

    def offsets(self, now_ns: int) -> list[tuple[int, int]]:
        """Returns for each peer the least and the most by which its clock is ahead of `now_ns`."""
        origin_ns = now_ns - self._monotonic_ns()
        return [
            (int(low - origin_ns), int(high - origin_ns)) for low, high in self._origins.values()
        ]

    def await_answers(self) -> None:
        """Lets no TTL end until `compared` is set, because this member's clock may be ahead."""
        self._awaits_answers = True

    async def compare(
        self,
        peers: Collection[int],
        read: ReadClock,
        *,
        is_alone: bool,
        learners: Collection[int] = (),
    ) -> None:
        """Asks all `peers`. A member that `is_alone` is the only voter, and needs no answer."""
        self._voting_peers = [peer for peer in peers if peer not in learners]
        answered = await asyncio.gather(*(self._ask(peer, read) for peer in peers))
        # A silent peer stamps nothing. But while all are silent, the last result is the best.
        if any(answered) or is_alone:
            self._set_origins({peer: self._origins[peer] for peer in compress(peers, answered)})
        elif not self.compared.is_set():
            self._agreed_low_ns, self._agreed_high_ns = math.inf, -math.inf
        self.compared.set()

    async def _ask(self, peer: int, read: ReadClock) -> bool:
        sent_ns = self._monotonic_ns()
        reading = await read(peer)
        if reading is None:
            return False
        earliest_ns, latest_ns = reading
        origin = _Bounds(earliest_ns - self._monotonic_ns(), latest_ns - sent_ns)
        self._set_origins({**self._origins, peer: origin})
        self.compared.set()
        return True

    def _set_origins(self, origins: dict[int, _Bounds]) -> None:
        self._origins = origins
        lows_ns, highs_ns = zip(_ANY, *origins.values(), strict=True)
        self._agreed_low_ns = max(lows_ns) - MAX_DISORDER_NANOSECONDS
        self._agreed_high_ns = min(highs_ns) + MAX_DISORDER_NANOSECONDS
        voting = [origins[peer] for peer in self._voting_peers if peer in origins]
        lows_ns, highs_ns = zip(_ANY, *voting, strict=True)
        # Both lists begin with the infinity of `_ANY`, which applies if no peer is needed or known.
        needed = min((len(self._voting_peers) + 1) // 2, len(voting))
        self._majority_low_ns = sorted(lows_ns)[needed]
        self._majority_high_ns = sorted(highs_ns, reverse=True)[needed]

    def _monotonic_ns(self) -> float:
        return self._clock.monotonic() * NANOSECONDS_PER_SECOND
