"""The two modes of fairness in 0.9, and the protocol that chose between them."""

from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

from vard_http._member.replica.peer_calls import PeerMethod

LIGHT_SHARE: Final = 0.05
"""A connection is light if it uses less than this share of what the heaviest one uses."""


class Demand(msgspec.Struct, frozen=True):
    """Summarizes recent requests. Members exchange it, so it is a format."""

    addresses: tuple[int, ...] = ()
    """Up to two of the clients' addresses, each as a hash of 16 bits."""
    lightest: float | None = None
    """The least cost in one period of a connection that sends requests regularly."""
    heaviest: float = 0.0

    @property
    def is_shared(self) -> bool:
        """Returns whether anyone would wait behind the heaviest connection's client."""
        has_light = self.lightest is not None and self.lightest < LIGHT_SHARE * self.heaviest
        return has_light or len(self.addresses) > 1


def combined(demands: Iterable[Demand]) -> Demand:
    demands = list(demands)
    addresses = {address for demand in demands for address in demand.addresses}
    return Demand(
        tuple(sorted(addresses)[:2]),
        min((each.lightest for each in demands if each.lightest is not None), default=None),
        max((each.heaviest for each in demands), default=0.0),
    )


class Limits(NamedTuple):
    window: float
    slice_seconds: float


SHARED: Final = Limits(window=0.004, slice_seconds=0.001)
EXCLUSIVE: Final = Limits(window=0.08, slice_seconds=0.01)

DEMAND: Final = PeerMethod(b"/vard/demand", type(None), Demand, timeout_seconds=1.0)
