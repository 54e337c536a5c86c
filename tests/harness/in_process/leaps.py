"""Lets a test skip time on the wall clocks of embedded members, without making them disagree."""

from contextlib import suppress
from types import SimpleNamespace

from vard_http._replica import replica
from vard_http._replica.peer_clocks import PeerClocks
from vard_http._util import clocks


class _LeapError(Exception):
    """Time was skipped while a peer's clock was read."""


def count_as_elapsed(monkeypatch, skipped_ns):
    """Makes the comparison of clocks take the time that `skipped_ns()` returns for real."""
    leaping = SimpleNamespace(monotonic=lambda: clocks.monotonic() + skipped_ns() / 10**9)

    class LeapingClocks(PeerClocks):
        async def _ask(self, peer, read):
            async def read_without_leap(peer):
                reading = await read(peer)
                if skipped_ns() != before_ns:
                    raise _LeapError
                return reading

            while True:
                before_ns = skipped_ns()
                with suppress(_LeapError):
                    return await super()._ask(peer, read_without_leap)

    monkeypatch.setattr(replica, "PeerClocks", lambda _: LeapingClocks(leaping))
