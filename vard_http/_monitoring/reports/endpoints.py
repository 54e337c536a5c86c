"""Serves the reports at POST /vard/NAME. _server/routes.py lists the names."""

import asyncio
import contextlib
import functools
from collections.abc import Awaitable, Callable, Iterator
from heapq import nlargest
from http import HTTPStatus
from typing import Any, Final, Literal

import msgspec

from vard_http._api.common.accounting.model import Api, Scope
from vard_http._api.common.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    without_cors,
)
from vard_http._api.common.route_table import Handler
from vard_http._api.common.scans import pinned, scan, unless_replaced
from vard_http._api.http.service import Service
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder
from vard_http._api.v3.leases.lessor import LeaseQuery
from vard_http._gocompat.urls import clean_path
from vard_http._listener.fairness.shares import ScanLock
from vard_http._monitoring.reports import messages as reports
from vard_http._monitoring.reports.access import (
    TOO_MANY_PASSWORDS,
    Rejected,
    is_within,
    readable_ranges,
    readable_v2_keys,
    scope_of,
)
from vard_http._monitoring.reports.changes import changes_after
from vard_http._monitoring.reports.holders import Holders, lease_ids
from vard_http._monitoring.reports.locks import LockSearch
from vard_http._monitoring.reports.peers import PartCollector
from vard_http._monitoring.reports.search import Search, describe_keys
from vard_http._monitoring.reports.traffic import merge_held_back, merge_traffic
from vard_http._monitoring.reports.usage import UsageScan
from vard_http._monitoring.reports.v2_usage import V2UsageScan
from vard_http._monitoring.reports.watchers import most_notable
from vard_http._protobuf.kubernetes import StoredObject
from vard_http._replica import ReplicaError, await_callback
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.past import history_start_time
from vard_http._statemachine.v2 import StoreError
from vard_http._util import clocks
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.raft import NOBODY

MAX_BODY_BYTES: Final = 1 << 20

SEARCH_PAGE_SECONDS: Final = 1.0

SLICE_SECONDS: Final = 0.01

CATCH_UP_TIMEOUT_SECONDS: Final = 1.0
"""A member without a quorum reports its own data after this long."""

LEASE_TIMES_TIMEOUT_SECONDS: Final = 3.0
"""The locks are reported without the remaining times if the leader takes longer."""

_HEADERS: Final = ((b"Cache-Control", b"no-store"), CONTENT_JSON)


class ReportEndpoints:
    """Computes the reports of one member. Only one scan of the store runs at a time."""

    def __init__(
        self, service: Service, collector: PartCollector, quota_bytes: int, leases: LeaseForwarder
    ) -> None:
        """`quota_bytes` is the quota of the v3 store, or 0 if it has none."""
        self._leases = leases
        self._service = service
        self._replica = service.replica
        self._collector = collector
        self._quota_bytes = quota_bytes
        self._scanning = ScanLock(service.memory.shares)

    def handlers(self) -> dict[str, Handler]:
        """Returns the handler of each report by its name."""
        return {
            "traffic": _handler(reports.TrafficQuery, self._traffic),
            "slow": _handler(reports.SlowQuery, self._slow),
            "watchers": _handler(reports.WatchersQuery, self._watchers),
            "usage": _handler(reports.UsageQuery, self._usage),
            "v2-usage": _handler(reports.UsageQuery, self._v2_usage),
            "search": _handler(reports.SearchQuery, self._search),
            "describe": _handler(reports.DescribeQuery, self._describe),
            "locks": _handler(reports.LocksQuery, self._locks),
            "changes": _handler(reports.ChangesQuery, self._changes),
        }

    # Reports about clients, to which all members contribute.

    async def _traffic(
        self, request: Request, query: reports.TrafficQuery
    ) -> reports.TrafficReport:
        scope = await scope_of(self._service, request)
        members, parts = await self._collector.collect("traffic", scope, query.limit, query.seconds)
        rows = merge_traffic((part.traffic for part in parts), query)
        return reports.TrafficReport(
            members,
            self._levels(scope),
            seconds=round(max((part.traffic.seconds for part in parts), default=0.0), 1),
            totals=rows["totals"],
            clients=rows["clients"],
            methods=rows["methods"],
            prefixes=rows["prefixes"],
            activity=rows["activity"],
            held_back=merge_held_back(part.traffic for part in parts),
        )

    async def _slow(self, request: Request, query: reports.SlowQuery) -> reports.SlowReport:
        scope = await scope_of(self._service, request)
        members, parts = await self._collector.collect("slow", scope, query.limit)
        requests = (slow for part in parts for slow in reversed(part.slow))
        newest = nlargest(query.limit, requests, key=lambda slow: slow.at)
        thresholds = self._service.accounting.slow.thresholds
        return reports.SlowReport(members, self._levels(scope), thresholds, newest)

    async def _watchers(
        self, request: Request, query: reports.WatchersQuery
    ) -> reports.WatchersReport:
        scope = await scope_of(self._service, request)
        members, parts = await self._collector.collect(
            "watchers", scope, query.limit, address=request.address
        )
        lists = [part.watchers for part in parts]
        return reports.WatchersReport(
            members,
            self._levels(scope),
            total=sum(watchers.total for watchers in lists),
            lagging=sum(watchers.lagging for watchers in lists),
            watchers=most_notable((group for each in lists for group in each.groups), query.limit),
        )

    def _levels(self, scope: Scope) -> dict[Api, Literal["all", "own", "none"]]:
        """Returns the scope of a report. It omits v2 if that API is not served."""
        return {api: each.level for api, each in scope.items() if api == "v3" or self._service.v2}

    # Reports about keys, of which every member has a copy.

    async def _usage(self, request: Request, query: reports.UsageQuery) -> reports.UsageReport:
        await self._catch_up()
        applier = self._replica.v3
        usage = UsageScan(query, applier.history_rules.excluded)
        async with readable_ranges(self._service, request, query.prefix) as (ranges, partial):
            async with self._scanning.hold(request.address):
                await _run_with_pauses(usage.run(lambda: applier.store.revisions, ranges))
            objects = await self._objects_of([large.key for large in usage.largest])
        for large in usage.largest:
            large.object = objects.get(large.key)
        store = applier.store
        return reports.UsageReport(
            revision=store.revisions.revision,
            compacted=max(0, store.revisions.compacted),
            size=store.size,
            quota=self._quota_bytes,
            partial=partial,
            root=usage.tree(),
            largest=usage.largest,
            history_since=history_start_time(store.revisions) // NANOSECONDS_PER_SECOND,
            deleted=usage.deleted.report(store.revisions),
        )

    async def _v2_usage(self, request: Request, query: reports.UsageQuery) -> reports.V2UsageReport:
        if not self._service.v2:
            raise Rejected(HTTPStatus.NOT_FOUND, "This member does not serve v2")
        await self._catch_up()
        query.prefix = clean_path(b"/" + query.prefix)
        turn = self._scanning.hold(request.address)
        readable = readable_v2_keys(self._service, request, query.prefix, turn)
        async with readable as (state, access, with_hidden):
            usage = V2UsageScan(state, query, access, with_hidden=with_hidden)
            await _run_with_pauses(usage.run())
        return usage.report()

    async def _search(self, request: Request, query: reports.SearchQuery) -> reports.SearchReport:
        await self._catch_up()
        readable = readable_ranges(self._service, request, query.prefix)
        async with readable as (ranges, partial), self._scanning.hold(request.address):
            search = Search(self._replica.mvcc.revisions, query)
            deadline = clocks.monotonic() + SEARCH_PAGE_SECONDS
            async for _ in scan(self._replica, search.run(ranges)):
                if clocks.monotonic() >= deadline:
                    break
        return reports.SearchReport(search.matches, search.after, search.scanned, partial)

    async def _describe(
        self, request: Request, query: reports.DescribeQuery
    ) -> reports.DescribeReport:
        await self._catch_up()
        async with readable_ranges(self._service, request, b"") as (ranges, _):
            objects = await self._objects_of([key for key in query.keys if is_within(key, ranges)])
        return reports.DescribeReport([objects.get(key) for key in query.keys])

    async def _locks(self, request: Request, query: reports.LocksQuery) -> reports.LocksReport:
        await self._catch_up()
        async with readable_ranges(self._service, request, b"") as (ranges, partial):
            async with self._scanning.hold(request.address):
                store = self._replica.mvcc
                search = LockSearch(query, ranges, partial=partial)
                async for _ in scan(self._replica, search.run(store.leases)):
                    pass
                report = search.report()
                holders = Holders(store, self._replica.v3.history_rules, ranges)
                slices = unless_replaced(self._replica, holders.run(report, query.limit))
                with pinned(store):
                    await _run_with_pauses(slices)
            granted = {id: lease.ttl for id in lease_ids(report) if (lease := store.leases.get(id))}
            left = await self._seconds_left(list(granted), request.address)
        report.times = {str(id): reports.LeaseTime(granted[id], left.get(id)) for id in granted}
        return report

    async def _seconds_left(self, leases: list[int], address: str) -> dict[int, int]:
        """Asks the leader, which alone knows when leases expire. The queries form one batch."""
        if self._replica.leader == NOBODY:
            return {}
        queries = (LeaseQuery(id, renew=False) for id in leases)
        submits = (
            functools.partial(self._leases.submit, each, address=address) for each in queries
        )
        try:
            async with asyncio.timeout(LEASE_TIMES_TIMEOUT_SECONDS):
                results = await asyncio.gather(
                    *map(await_callback, submits), return_exceptions=True
                )
        except TimeoutError:
            return {}
        return {id: left for id, left in zip(leases, results, strict=True) if isinstance(left, int)}

    async def _changes(
        self, request: Request, query: reports.ChangesQuery
    ) -> reports.ChangesReport:
        await self._catch_up()
        async with readable_ranges(self._service, request, b"") as (ranges, _):
            await self._service.memory.uncongested(request.address)  # It has whole values.
            return changes_after(self._replica.mvcc.revisions, query.after, ranges)

    async def _objects_of(self, keys: list[bytes]) -> dict[bytes, StoredObject | None]:
        objects: dict[bytes, StoredObject | None] = {}
        slices = describe_keys(self._replica.mvcc.revisions, dict.fromkeys(keys), objects)
        async for _ in scan(self._replica, slices):
            pass
        return objects

    async def _catch_up(self) -> None:
        """Waits until this member has all acknowledged writes, if the cluster can confirm that."""
        if self._replica.leader != NOBODY:
            with contextlib.suppress(TimeoutError, ReplicaError):
                async with asyncio.timeout(CATCH_UP_TIMEOUT_SECONDS):
                    await await_callback(self._replica.requests.read)


async def _run_with_pauses(slices: Iterator[object]) -> None:
    """Runs many short slices, and regularly lets the event loop do its other work."""
    pause_at = clocks.monotonic() + SLICE_SECONDS
    for _ in slices:
        if clocks.monotonic() >= pause_at:
            await asyncio.sleep(0)
            pause_at = clocks.monotonic() + SLICE_SECONDS


def _handler[Q: reports.Query](
    query_type: type[Q], compute: Callable[[Request, Q], Awaitable[Any]]
) -> Handler:
    """Returns a handler that parses a query, and responds with the result of `compute`."""

    async def handle(_: Service, request: Request) -> Response:
        try:
            query = msgspec.json.decode(request.body or b"{}", type=query_type)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            return _error(HTTPStatus.BAD_REQUEST, f"Invalid request: {error}")
        try:
            report = await compute(request, query)
        except Rejected as error:
            return _error(error.status, str(error))
        except StoreError:
            return _error(HTTPStatus.SERVICE_UNAVAILABLE, TOO_MANY_PASSWORDS)
        except StatusError as error:
            return _error(HTTPStatus.SERVICE_UNAVAILABLE, error.text)
        return Response(200, _HEADERS, msgspec.json.encode(report), cors=False)

    return handle


def _error(status: HTTPStatus, message: str) -> Response:
    return without_cors(message_response(status.value, message))
