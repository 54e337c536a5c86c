"""Merges the members' traffic into one report, and chooses the prefixes to show."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from vard_http._api.common.accounting.model import Client, Scope
from vard_http._api.common.accounting.prefixes import parent_of
from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.accounting.traffic import (
    Group,
    Load,
    Table,
    TableName,
    heaviest,
    new_tables,
)
from vard_http._api.http.service import Service
from vard_http._monitoring.reports.messages import (
    MAX_TRAFFIC_ROWS,
    HeldBack,
    TrafficQuery,
    TrafficRow,
)
from vard_http._util import clocks

_MAJOR_SHARE: Final = 0.1
_EXPLAINED_SHARE: Final = 0.9
"""A prefix is left out if its children with a major share have this much of its traffic."""

_MINOR_SHARE: Final = 0.02
"""A child with less than this share is left out if its parent is shown."""

_RATE_DECIMALS: Final = 3


class MemberTraffic(msgspec.Struct):
    """Holds one member's rates during the last `seconds`."""

    seconds: float
    tables: dict[TableName, list[tuple[Group, Load]]]
    held_back: list[HeldBack] = []


def local_traffic(accounting: Accounting, scope: Scope, seconds: float) -> MemberTraffic:
    """Returns this member's traffic, as far as `scope` allows."""
    accounting.collect()
    length, rates = accounting.traffic.rates(clocks.monotonic(), seconds, scope)
    tables = {
        name: list(heaviest(table, MAX_TRAFFIC_ROWS).items()) for name, table in rates.items()
    }
    return MemberTraffic(length, tables)


def local_held_back(service: Service, scope: Scope) -> list[HeldBack]:
    """Returns the clients that this member holds back, as far as `scope` allows.

    A client's queue serves both APIs, so the one that has auth decides who may see it.
    """
    is_v3 = service.replica.mvcc.auth.enabled or not service.v2
    visibility = scope["v3" if is_v3 else "v2"]
    rows = (
        HeldBack(Client.of(user.encode(), b"", address, b""), waiting)
        for (user, address), waiting in service.fairness.held_back()
    )
    return [row for row in rows if visibility.includes(row.client)]


def merge_held_back(parts: Iterable[MemberTraffic]) -> list[HeldBack]:
    totals: defaultdict[Client, float] = defaultdict(float)
    for part in parts:
        for row in part.held_back:
            totals[row.client] += row.waiting
    rows = (HeldBack(client, round(total, _RATE_DECIMALS)) for client, total in totals.items())
    return sorted(rows, key=lambda row: -row.waiting)


def merge_traffic(
    parts: Iterable[MemberTraffic], query: TrafficQuery
) -> defaultdict[TableName, list[TrafficRow]]:
    """Returns the rows of each table of a report."""
    tables = new_tables()
    for part in parts:
        for name, entries in part.tables.items():
            for group, load in entries:
                tables[name][group].add(load)
    rows: defaultdict[TableName, list[TrafficRow]] = defaultdict(list)
    for name, table in tables.items():
        shown = heaviest(_without_redundant(table), 2 if name == "totals" else query.limit)
        rows[name] = [_row(group, load) for group, load in shown.items()]
        if query.sort == "bytes":
            rows[name].sort(key=lambda row: -row.received - row.sent)
        else:
            rows[name].sort(key=lambda row: -row.requests)
    return rows


def _row(group: Group, load: Load) -> TrafficRow:
    rates = (round(rate, _RATE_DECIMALS) for rate in msgspec.structs.astuple(load))
    return TrafficRow(*group, *rates)


def _without_redundant(table: Table) -> Table:
    """Drops the prefixes that say no more than their children or their parent.

    Every request is counted at each level of its prefix. Of `/a/` and `/a/b/`, only the second is
    worth showing if it has nearly all the traffic, and only the first if it has thousands like it.
    """
    children: defaultdict[Group | None, list[Group]] = defaultdict(list)
    for group in table:
        parent = None if group.prefix is None else group._replace(prefix=parent_of(group.prefix))
        children[parent if parent in table else None].append(group)
    selected = (group for root in children[None] for group in _select(root, table, children))
    return defaultdict(Load, {group: table[group] for group in selected})


def _select(
    group: Group, table: Table, children: dict[Group | None, list[Group]]
) -> Iterator[Group]:
    load = table[group]
    shares = {child: _share(table[child], load) for child in children.get(group, ())}
    major = Load()
    for child, share in shares.items():
        if share >= _MAJOR_SHARE:
            major.add(table[child])
    is_explained = (
        bool(shares)
        and major.requests >= _EXPLAINED_SHARE * load.requests
        and major.size >= _EXPLAINED_SHARE * load.size
    )
    if not is_explained:
        yield group
    for child, share in shares.items():
        if is_explained or share >= _MINOR_SHARE:
            yield from _select(child, table, children)


def _share(part: Load, whole: Load) -> float:
    """Returns the larger of a part's shares in the requests and in the bytes."""
    return max(part.requests / (whole.requests or 1), part.size / (whole.size or 1))
