"""Runs the campaign's workloads on the v3 API, through gRPC and the JSON gateway.

Registers and unique writes use transactions, and the lock uses a lease. All keys are watched and
compacted. A watcher records each revision as one event, whose value lists all of its changes.
"""

import asyncio
import json
from base64 import b64decode
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any, Final

import msgspec

from tests.e2e.faults.history import Event, Hold, UniqueWrite
from tests.e2e.faults.http import NoResponse, parsed, send_request
from tests.e2e.faults.register import Kind, Request, Result
from tests.e2e.faults.watching import IDLE_TIMEOUT_SECONDS, Watcher
from tests.e2e.faults.workload import Client, ClientContext, RegisterClient
from tests.harness.clients.channels import open_channel
from tests.harness.clients.http1 import Response
from tests.harness.clients.v3 import to_base64
from vard_http._protobuf.administration import HashKVRequest, HashKVResponse
from vard_http._protobuf.protobuf import decode, encode
from vard_http._storage.values import LARGE_VALUE_BYTES

DIRECTORY: Final = "v3"
LOCK: Final = "/v3/lock"
TTL: Final = 2  # seconds
"""The lock's lease lasts this many seconds."""

Json = dict[str, Any]


def range_below(directory: str) -> Json:
    """Returns the range of keys that start with `directory`, which must end with a slash."""
    return {"key": to_base64(directory), "range_end": to_base64(directory[:-1] + "0")}


def _put(key: str, value: str, **more: object) -> Json:
    return {"request_put": {"key": to_base64(key), "value": to_base64(value), **more}}


class Registers(RegisterClient):
    """Sends each register operation as a transaction whose failure branch reads the key."""

    directory = "v3/registers"

    async def attempt(self, key: str, request: Request) -> Result | None:
        name = {"key": to_base64(f"/{key}")}
        read = {"request_range": {**name, "serializable": not self.context.quorum_reads}}
        if request.kind == "read":
            chosen = read
        elif request.value:
            chosen = _put(f"/{key}", request.value, prev_kv=True)
        else:
            chosen = {"request_delete_range": {**name, "prev_kv": True}}
        compare = [{**name, **condition} for condition in _conditions(request)]
        response_json = await self.call("kv/txn", compare=compare, success=[chosen], failure=[read])
        return None if response_json is None else _parse_result(request.kind, response_json)


def _conditions(request: Request) -> Iterator[Json]:
    if request.kind == "create":
        yield {"target": "CREATE", "create_revision": 0}
    elif request.kind == "cas_index":
        yield {"target": "MOD", "mod_revision": request.expected_index}
    elif request.expected:
        yield {"target": "VALUE", "value": to_base64(request.expected)}


def _parse_result(kind: Kind, response_json: Json) -> Result:
    """Translates a Txn response into the equivalent v2 result."""
    ((body,),) = (response.values() for response in response_json["responses"])
    before = None
    for kv in (*body.get("kvs", ()), *body.get("prev_kvs", ()), body.get("prev_kv")):
        if kv is not None:
            before = b64decode(kv["value"]).decode(), int(kv["mod_revision"])
    if "succeeded" in response_json and (before is not None or kind in ("put", "create")):
        revision = int(response_json["header"]["revision"])
        return Result(index=0 if kind == "read" else revision, before=before)
    if before is None:
        return Result(100)
    return Result(105 if kind == "create" else 101, actual=str(before[kind == "cas_index"]))


class UniqueWriter(Client):
    """Writes a small and a large value in one transaction. Their keys are never written again."""

    _number = 0

    async def work(self) -> None:
        self._number += 1
        small, large = (f"/v3/kept/{self.name}/{self._number}{half}" for half in "ab")
        values = {small: small, large: large.ljust(LARGE_VALUE_BYTES, ".")}
        invoked = self.context.now()
        returned = None
        revision = 0
        response_json = await self.call("kv/txn", success=[_put(*pair) for pair in values.items()])
        if response_json is not None:
            returned = self.context.now()
            revision = int(response_json["header"]["revision"])
        self.context.history.unique_writes += [
            UniqueWrite(key, value, invoked, returned, revision) for key, value in values.items()
        ]


async def read_prefix(
    port: int, directory: str, number: str, *, serializable: bool = False
) -> dict[str, tuple[str, int]]:
    """Returns the value and the revision field `number` of each key below `directory`.

    Raises NotSent or NoResponse, so that an error is not taken for an empty directory.
    """
    request = {**range_below(directory), "serializable": serializable}
    response = await send_request(port, "POST", "/v3/kv/range", 30, request)
    if response.status != 200:
        raise NoResponse(f"{response}")
    response_json = parsed(response)
    return {
        b64decode(kv["key"]).decode(): (b64decode(kv["value"]).decode(), int(kv[number]))
        for kv in response_json.get("kvs", ())
    }


async def last_revision(port: int) -> int:
    """Returns the revision of the last write."""
    response_json = await send_request(port, "POST", "/v3/kv/range", 30, range_below("/v3/"))
    return int(parsed(response_json)["header"]["revision"])


async def hash_kv(port: int) -> tuple[int, int]:
    """Returns a member's HashKV and compaction revision, which the JSON gateway lacks."""

    def call() -> HashKVResponse:
        with open_channel(port) as channel:
            method = channel.unary_unary("/etcdserverpb.Maintenance/HashKV")
            return decode(HashKVResponse, method(encode(HashKVRequest()), timeout=60))

    response = await asyncio.to_thread(call)
    return response.hash, response.compact_revision


class Locks(Client):
    """Acquires the lock with a lease, renews it for a while, then revokes it or lets it expire."""

    async def work(self) -> None:
        sent_at = self.context.now()
        granted = await self.call("lease/grant", TTL=TTL)
        if not granted:
            return
        lease = granted["ID"]
        holds = self.context.history.holds
        free = {"key": to_base64(LOCK), "target": "CREATE", "create_revision": 0}
        taken = await self.call("kv/txn", compare=[free], success=[_put(LOCK, lease, lease=lease)])
        if taken and "succeeded" in taken:
            position = len(holds)
            fence = int(taken["header"]["revision"])
            holds.append(Hold(lease, fence, self.context.now(), sent_at + TTL))
            while self.rng.random() < 0.8:
                await asyncio.sleep(self.rng.random() * 0.5)
                sent_at = self.context.now()
                renewed = await self.call("lease/keepalive", ID=lease)
                if not renewed or "TTL" not in renewed["result"]:
                    break
                holds[position] = msgspec.structs.replace(holds[position], expires=sent_at + TTL)
            if self.rng.random() < 0.3:
                return
            holds[position] = msgspec.structs.replace(holds[position], released=self.context.now())
        await self.call("lease/revoke", ID=lease)


class Compactor(Client):
    """Compacts up to what the first watcher has seen, so that this watcher misses nothing.

    It never compacts at a deletion. A watch from that revision would miss it, as in etcd before
    3.4.34.
    """

    async def work(self) -> None:
        await asyncio.sleep(self.rng.random() * 3)
        seen = reversed(self.context.history.watched[0].events)
        revision = next((event.index for event in seen if event.action == "set"), 0)
        await self.call("kv/compaction", revision=revision)


class AlarmDisarmer(Client):
    """As in etcd, NOSPACE outlasts the small quota that raised it, and stops all v3 writes."""

    async def work(self) -> None:
        await asyncio.sleep(self.rng.random())
        listed = await self.call("maintenance/alarm", action="GET") or {}
        for alarm in listed.get("alarms", ()):
            if alarm["alarm"] == "NOSPACE":
                await self.call("maintenance/alarm", action="DEACTIVATE", **alarm)


class RevisionWatcher(Watcher):
    """Watches all keys on a stream."""

    def __init__(self, name: str, context: ClientContext, seed: int) -> None:
        super().__init__(name, context, seed, DIRECTORY, 2, streaming=True)

    async def listen(self) -> None:
        wanted = range_below("/v3/") | {"start_revision": self.seen.reached + 1}
        request = {"create_request": wanted}
        async for line in self.connection.stream("/v3/watch", IDLE_TIMEOUT_SECONDS, request):
            if isinstance(line, Response):
                continue
            result = json.loads(line).get("result", {})
            for event in revisions(result.get("events", ())):
                self.seen.events.append(event)
                self.seen.reached = event.index
            if compacted := int(result.get("compact_revision", 0)):
                self.seen.gaps.append((self.seen.reached, compacted))
                self.seen.reached = compacted - 1
            if "header" not in result or "canceled" in result:
                break
        self.reconnect()


def revisions(events: Sequence[Json]) -> Iterator[Event]:
    """Yields one event for each revision."""
    for revision, group in groupby(events, lambda event: int(event["kv"]["mod_revision"])):
        changes = list(group)
        action = "delete" if "type" in changes[0] else "set"
        key = b64decode(changes[0]["kv"]["key"]).decode()
        yield Event(revision, action, key, json.dumps(changes, sort_keys=True))
