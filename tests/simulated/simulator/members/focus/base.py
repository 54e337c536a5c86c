"""What a focus consists of, and the choices that several of them share."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple


class Focus(NamedTuple):
    numbers: dict
    """These replace the values in `choices.NUMBERS`."""
    always: str = ""
    """Names the clients, faults and actions that every such run has, or its suites of cases.

    A fault or an action that is named several times is drawn that many times as often.
    """
    client_shares: tuple = (0.1, 0.3)
    fault_shares: tuple = (0, 0.15, 0.3)
    action_shares: tuple = (0, 0.15)
    fork_shares: tuple = (0,)
    standby_shares: tuple = (0.5,)
    flags: Mapping = MappingProxyType({})
    """These replace the flags that the seed has chosen."""
    budgets: Mapping = MappingProxyType({})
    """The seed chooses these constants of the server from the given values."""
    routine_shares: tuple = (0.3, 0.6)


NEVER_MS = 10**12
"""As the time between two events, this leaves a run without them."""

ALONE = {"standby_size": (0,), "backup_minutes": (0,)}
BUSY = {
    "request_ms": (8, 15),
    "burst": (16, 32, 32),
    "routine_ms": (30, 100),
    "duration_percent": (30,),
    "downtime_ms": (50,),
    "early_faults": (0,),
}
QUIET = {"request_ms": (60, 120), "burst": (2, 4)}

ANYTHING = Focus({}, "", (0.3, 0.6), (0.15, 0.3, 0.6), (0.15, 0.3, 0.6), (0, 0.3))
