"""Exercises Python's aetcd.

It prints the results, which v3_clients.py compares. Usage: python client_aetcd.py 127.0.0.1:2379
"""

import asyncio
import sys

import aetcd


async def main() -> None:
    host, port = sys.argv[1].split(":")
    async with aetcd.Client(host, int(port), timeout=60) as client:
        await client.put(b"a", b"1")
        put = await client.put(b"a", b"2", prev_kv=True)
        print("put", put.header.revision, "before", put.prev_kv.value)

        lease = await client.lease(60)
        await client.put(b"c", b"4", lease)
        refreshed = await client.refresh_lease(lease.id)
        print("lease", refreshed.TTL, (await client.get_lease_info(lease.id)).keys)
        print("get", [(kv.key, kv.value, kv.version) for kv in await client.get_all()])
        await client.delete(b"a")
        await client.revoke_lease(lease.id)

        watch = await client.watch(b"\0", range_end=b"\0", start_revision=2)
        events = aiter(watch)
        for _ in range(5):
            event = await anext(events)
            print("watch", event.kind, event.kv.key, event.kv.value, event.kv.mod_revision)
        await watch.cancel()
        async with client.lock(b"lock", ttl=60) as lock:
            print("lock", await lock.is_acquired())


asyncio.run(main())
