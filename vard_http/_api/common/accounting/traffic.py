"""Sums requests and bytes by client, method and key prefix, over the last minutes.

Time is divided into intervals. Of a finished interval, only the groups with the most requests or
the most bytes are kept. A flood of distinct keys or clients therefore cannot grow the tables, and
cannot displace a busy client or prefix either, because each of its groups is small.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from heapq import nlargest
from typing import Final, Literal, NamedTuple

import msgspec

from vard_http._api.common.accounting.model import Api, Client, Scope
from vard_http._api.common.accounting.prefixes import parent_of

INTERVAL_SECONDS: Final = 10
MAX_WINDOW_SECONDS: Final = 600

GROUPS_PER_INTERVAL: Final = 50
"""A finished interval keeps this many groups of each table by requests, and as many by bytes."""

MAX_OPEN_GROUPS: Final = 2000
"""A table of the current interval is pruned when it exceeds this size."""

MAX_PENDING_GROUPS: Final = 500
"""The tables are updated when this many groups wait, which takes a few milliseconds."""

TableName = Literal["totals", "clients", "methods", "prefixes", "activity"]


class Group(NamedTuple):
    """Selects requests to one API. A field that is None matches all of them."""

    api: Api
    client: Client | None = None
    method: str | None = None
    prefix: bytes | None = None


class Load(msgspec.Struct, gc=False):
    """Holds the number of a group's requests, their bytes, and how many of them failed."""

    requests: float = 0
    received: float = 0
    sent: float = 0
    errors: float = 0

    @property
    def size(self) -> float:
        """Returns the bytes in both directions."""
        return self.received + self.sent

    def add(self, other: Load, factor: float = 1) -> None:
        """Adds `factor` times `other`."""
        self.requests += other.requests * factor
        self.received += other.received * factor
        self.sent += other.sent * factor
        self.errors += other.errors * factor


Table = defaultdict[Group, Load]
Tables = defaultdict[TableName, Table]


def new_tables() -> Tables:
    """Returns tables that create their entries on first use."""
    return defaultdict(lambda: defaultdict(Load))


def heaviest(table: Table, count: int) -> Table:
    """Returns the `count` groups with the most requests, and those with the most bytes."""
    if len(table) <= count:
        return table
    by_requests = nlargest(count, table.items(), key=lambda entry: entry[1].requests)
    by_size = nlargest(count, table.items(), key=lambda entry: entry[1].size)
    return defaultdict(Load, by_requests + by_size)


class _Interval(NamedTuple):
    started_at: float
    tables: Tables


class TrafficLog:
    """Holds one member's traffic of the last MAX_WINDOW_SECONDS. Times are monotonic seconds."""

    def __init__(self, now: float) -> None:
        self._intervals = deque(
            [_Interval(now, new_tables())], maxlen=MAX_WINDOW_SECONDS // INTERVAL_SECONDS + 1
        )
        self._pending: Table = defaultdict(Load)
        """Most requests repeat a recent group, so they are summed before the tables get them."""

    def add(self, group: Group, load: Load, factor: float = 1) -> None:
        """Counts `load` `factor` times. `group` has a client, a method and the deepest prefix."""
        self._pending[group].add(load, factor)
        if len(self._pending) >= MAX_PENDING_GROUPS:
            self._flush()

    def advance(self, now: float) -> None:
        """Starts a new interval if the current one has ended."""
        started_at, tables = self._intervals[-1]
        if now - started_at >= INTERVAL_SECONDS:
            self._flush()
            for name in tables.keys() - _SMALL_TABLES:
                tables[name] = heaviest(tables[name], GROUPS_PER_INTERVAL)
            self._intervals.append(_Interval(now, new_tables()))

    def rates(self, now: float, seconds: float, scope: Scope) -> tuple[float, Tables]:
        """Returns the length of a window of about `seconds`, and its loads per second.

        The window consists of whole intervals, and ends now.
        """
        self._flush()
        window = []
        for interval in reversed(self._intervals):
            window.append(interval)
            if now - interval.started_at >= seconds:
                break
        length = max(now - window[-1].started_at, 1.0)
        rates = new_tables()
        for interval in window:
            for name, group, load in _visible(interval.tables, scope):
                rates[name][group].add(load, 1 / length)
        return length, rates

    def _flush(self) -> None:
        tables = self._intervals[-1].tables
        for group, load in self._pending.items():
            for level in _levels(group):
                for name, summary in _summaries(level):
                    tables[name][summary].add(load)
        self._pending.clear()
        for name, table in tables.items():
            if len(table) > MAX_OPEN_GROUPS:
                tables[name] = heaviest(table, MAX_OPEN_GROUPS // 8)


_SMALL_TABLES: Final[frozenset[TableName]] = frozenset(("totals", "methods"))
"""The APIs have a fixed number of methods, so these tables need no pruning."""


def _levels(group: Group) -> Iterator[Group]:
    """Yields `group`, the same for each directory above its prefix, and the same for any key."""
    api, client, method, prefix = group
    while prefix is not None:
        yield Group(api, client, method, prefix)
        prefix = parent_of(prefix)
    yield Group(api, client, method)


def _summaries(level: Group) -> Iterable[tuple[TableName, Group]]:
    """Returns the entries to which one of `_levels` contributes."""
    api, client, method, prefix = level
    if prefix is not None:
        return ("activity", level), ("prefixes", Group(api, prefix=prefix))
    return (
        ("activity", level),
        ("clients", Group(api, client)),
        ("methods", Group(api, method=method)),
        ("totals", Group(api)),
    )


def _visible(tables: Tables, scope: Scope) -> Iterator[tuple[TableName, Group, Load]]:
    """Yields the entries that `scope` allows. One user's are derived from that user's activity."""
    for name, table in tables.items():
        for group, load in table.items():
            visibility = scope[group.api]
            if visibility.level == "all":
                yield name, group, load
            elif name == "activity" and group.client and visibility.includes(group.client):
                for summary_name, summary in _summaries(group):
                    yield summary_name, summary, load
