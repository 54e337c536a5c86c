"""Lists the watchers of one member, grouped by client and range."""

import asyncio
from collections.abc import Iterable, Iterator
from heapq import nlargest
from typing import Final, NamedTuple

import msgspec

from vard_http._api.common.accounting.model import MAX_KEY_BYTES, Api, Client, Scope
from vard_http._api.http.service import Service
from vard_http._api.v2.metering import range_of
from vard_http._api.v2.watches import EventStream
from vard_http._api.v3.rpc.metering import client_of
from vard_http._api.v3.services.watch import WatchCall
from vard_http._monitoring.reports.messages import WatcherGroup
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub

SLICE_WATCHERS: Final = 1000


class WatcherList(msgspec.Struct):
    """Holds one member's part of a `WatchersReport`."""

    total: int = 0
    lagging: int = 0
    groups: list[WatcherGroup] = []


class _Watcher(NamedTuple):
    api: Api
    client: Client
    key: bytes
    range_end: bytes
    behind: int
    blocked: bool


def most_notable(groups: Iterable[WatcherGroup], limit: int) -> list[WatcherGroup]:
    """Returns the groups that are furthest behind, and then the largest."""
    return nlargest(limit, groups, key=lambda group: (group.behind, group.blocked, group.count))


async def list_watchers(service: Service, scope: Scope, limit: int) -> WatcherList:
    """Returns this member's watchers, as far as `scope` allows."""
    member = service.replica.settings.name
    result = WatcherList()
    groups: dict[tuple[object, ...], WatcherGroup] = {}
    for watchers in (_v2_watchers(service), _v3_watchers(service.replica.v3.hub)):
        for number, (api, client, key, range_end, behind, blocked) in enumerate(watchers, 1):
            if scope[api].includes(client):
                identity = (api, client, key[:MAX_KEY_BYTES], range_end[:MAX_KEY_BYTES])
                group = groups.setdefault(identity, WatcherGroup(member, *identity))
                group.count += 1
                group.behind = max(group.behind, behind)
                group.blocked |= blocked
                result.total += 1
                result.lagging += behind > 0
            if number % SLICE_WATCHERS == 0:
                await asyncio.sleep(0)
    result.groups = most_notable(groups.values(), limit)
    return result


def _v2_watchers(service: Service) -> Iterator[_Watcher]:
    for watcher in service.v2_api.store.list_watchers():
        stream = watcher.owner
        if isinstance(stream, EventStream):
            client = service.v2_api.meter.client_of(stream.credentials)
            key, range_end = range_of(watcher.path, recursive=watcher.recursive)
            yield _Watcher("v2", client, key, range_end, stream.backlog, stream.backlog > 0)


def _v3_watchers(hub: WatchHub) -> Iterator[_Watcher]:
    for watcher in hub.list_watchers():
        handler = watcher.stream.client
        if isinstance(handler, WatchCall) and handler.call.peer:
            behind = 0
            if hub.is_unsynced(watcher):
                behind = max(0, hub.revisions.revision + 1 - max(1, watcher.next_revision))
            client = client_of(handler.call)
            yield _Watcher("v3", client, watcher.key, watcher.range_end, behind, handler.busy)
