"""Gives the Python clients of v2 and v3 one interface, so that both get the same workload."""

import zlib
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, Unpack

from tests.e2e.faults.history import Event
from vard_http import client as v2
from vard_http.client import v3
from vard_http.client.base import ClientOptions
from vard_http.client.v3.keys import prefix_range_end, read_page

Keys = dict[str, tuple[str, int]]
"""Maps each key to the summary of its value, and to the index or revision of its last write."""

Renew = Callable[[], Awaitable[object]]


def summary(value: str) -> str:
    """Returns a value's first word and its checksum, which is all that the history keeps."""
    return f"{value.partition(' ')[0]} {zlib.crc32(value.encode()):08x}"


class V2:
    name = "v2"

    def __init__(self, **options: Unpack[ClientOptions]) -> None:
        self.client = v2.AsyncClient(**options)

    async def put(self, key: str, value: str) -> int:
        return (await self.client.set(key, value)).node.modified_index

    async def put_expiring(self, key: str, ttl: int) -> Renew:
        await self.client.set(key, "alive", ttl=ttl)
        return partial(self.client.set, key, None, ttl=ttl, refresh=True, prev_exist=True)

    async def exists(self, key: str) -> bool:
        try:
            await self.client.get(key, quorum=True)
        except v2.KeyNotFound:
            return False
        return True

    async def read(self, directory: str) -> Keys:
        result = await self.client.get(directory, recursive=True, quorum=True)
        return {
            node.key: (summary(node.value or ""), node.modified_index)
            for node in result.node.leaves()
        }

    async def expiring_keys(self, directory: str) -> list[str]:
        result = await self.client.get(directory, recursive=True, quorum=True)
        return [node.key for node in result.node.leaves() if node.expiration]

    async def watch(self, directory: str, since: int) -> AsyncIterator[Event]:
        watch = self.client.watch(directory, recursive=True, after_index=since - 1, on_gap="raise")
        async with watch as events:
            async for event in events:
                assert isinstance(event, v2.Result)
                node = event.node
                yield Event(node.modified_index, event.action, node.key, summary(node.value or ""))

    async def dump(self) -> dict[str, Any]:
        """Returns every key that is not hidden, with all that a copy must preserve."""
        result = await self.client.get("/", recursive=True, quorum=True)
        return {
            node.key: (summary(node.value or ""), node.created_index, node.modified_index)
            for node in result.node.leaves()
        }


class V3:
    name = "v3"

    def __init__(self, **options: Unpack[ClientOptions]) -> None:
        self.client = v3.AsyncClient(**options)

    async def put(self, key: str, value: str) -> int:
        return await self.client.put(key, value)

    async def put_expiring(self, key: str, ttl: int) -> Renew:
        lease = await self.client.grant(ttl)
        await self.client.put(key, "alive", lease=lease)
        return partial(self.client.keep_alive, lease)

    async def exists(self, key: str) -> bool:
        return await self.client.get(key) is not None

    async def read(self, directory: str) -> Keys:
        return {kv.name: (summary(kv.text), kv.revision) for kv in await self._range(directory)}

    async def expiring_keys(self, directory: str) -> list[str]:
        return [kv.name for kv in await self._range(directory) if kv.lease]

    async def watch(self, directory: str, since: int) -> AsyncIterator[Event]:
        async with self.client.watch(directory, prefix=True, revision=since) as events:
            async for event in events:
                action = "delete" if event.deleted else "set"
                yield Event(event.kv.revision, action, event.kv.name, summary(event.kv.text))

    async def dump(self) -> dict[str, Any]:
        """Returns every key, with all that a copy must preserve."""
        return {
            kv.name: (summary(kv.text), kv.created, kv.revision, kv.lease)
            for kv in await self._range("/")
        }

    async def _range(self, prefix: str) -> list[v3.KeyValue]:
        return list(await self.client.range(prefix))


class Standby(V3):
    """Reads a standby, which serves only serializable reads."""

    async def _range(self, prefix: str) -> list[v3.KeyValue]:
        first = prefix.encode()
        call = read_page(first, prefix_range_end(first), 0, limit=1_000_000, serializable=True)
        return (await self.client.call(call)).keys


Api = V2 | V3
