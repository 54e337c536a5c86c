"""Exercises Rust's etcd-client through its Python binding, etcd-client-py.

It prints the results, which v3_clients.py compares. Usage: python client_rust.py 127.0.0.1:2379
"""

import asyncio
import sys

from etcd_client import Client, Compare, CompareOp, CondVar, EtcdLockOption, Txn, TxnOp


async def main() -> None:
    client = Client([f"http://{sys.argv[1]}"])
    async with client.connect() as etcd:
        ready = CondVar()
        watch = etcd.watch_prefix(b"", ready_event=ready)

        async def write() -> bool:
            await ready.wait()
            await etcd.put(b"a", b"1")
            txn = Txn().when([Compare.version(b"a", CompareOp.EQUAL, 1)])
            txn = txn.and_then([TxnOp.put(b"b", b"2"), TxnOp.delete(b"a")])
            succeeded: bool = (await etcd.txn(txn.or_else([TxnOp.get(b"a")]))).succeeded()
            return succeeded

        writer = asyncio.create_task(write())
        for _ in range(3):
            event = await anext(watch)
            print("watch", event.event, bytes(event.key), bytes(event.value))
        print("txn", await writer)
        print("get", [(bytes(key), bytes(value)) for key, value in await etcd.get_prefix(b"")])
    async with client.with_lock(EtcdLockOption(lock_name=b"lock")):
        print("lock")


asyncio.run(main())
