"""Recognizes the upstream's history without reading all keys.

A marker is a put of SYNC_KEY with a random value. An upstream that has the same marker at the same
revision has the same history up to there, so only the later changes need to be compared.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import NamedTuple, Self

from vard_http._api.v2_gateway.layout import SYNC_KEY
from vard_http._api.v2_gateway.mirror import KeyChange
from vard_http._api.v2_gateway.protocol import Changes, Upstream, WatchCompacted


class MarkedChanges(NamedTuple):
    """Summarizes the changes from the newest marker on. `first` is 0 if no marker is known."""

    first: int = 0
    last: int = 0
    digest: int = 0

    @property
    def ends_with_marker(self) -> bool:
        return self.first == self.last != 0

    def followed_by(self, changes: Changes) -> Self:
        """Returns the summary after further changes."""
        first, last, digest = self
        for last, group in changes.items():
            if _is_marker(group):
                first = last
                digest = 0
            digest = hash((digest, last, *group))
        return type(self)(first, last, digest)


def _is_marker(group: Sequence[KeyChange]) -> bool:
    """Returns whether a revision is a marker. Gateways before 0.13.0 put an empty value."""
    kv = group[0].kv
    return kv.key == SYNC_KEY and bool(kv.value)


async def replays(
    upstream: Upstream, prefix: bytes, marked: MarkedChanges, timeout_seconds: float
) -> bool:
    """Returns whether a new watch delivers exactly the changes of `marked`. Raises ClientError.

    False does not prove another history: the changes may be compacted, or the upstream slow.
    """
    if not marked.first:
        return False
    loop = asyncio.get_running_loop()
    replayed = MarkedChanges()
    with contextlib.suppress(TimeoutError, WatchCompacted):
        async with asyncio.timeout(timeout_seconds) as timeout:

            def on_data() -> None:
                if not timeout.expired():
                    timeout.reschedule(loop.time() + timeout_seconds)

            updates = upstream.watch(prefix, marked.first - 1, on_data)
            async with contextlib.aclosing(updates):
                async for changes, _ in updates:
                    for revision, group in changes.items():
                        replayed = replayed.followed_by({revision: group})
                        if revision >= marked.last or replayed.first != marked.first:
                            return replayed == marked
    return False
