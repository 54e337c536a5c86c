"""Exercises Python's etcd3.

It prints the results, which v3_clients.py compares. Usage: python client_etcd3.py 127.0.0.1:2379
"""

import sys

import etcd3

host, port = sys.argv[1].split(":")
client = etcd3.client(host, int(port), timeout=60)
client.put("a", "1")
put = client.put("a", "2", prev_kv=True)
print("put", put.header.revision, "before", put.prev_kv.value)

succeeded, responses = client.transaction(
    compare=[client.transactions.version("a") == 2],
    success=[client.transactions.put("b", "3"), client.transactions.delete("a")],
    failure=[client.transactions.get("a")],
)
print("txn", succeeded, len(responses))

lease = client.lease(60)
client.put("c", "4", lease)
print("lease", [response.TTL for response in lease.refresh()], lease.granted_ttl, lease.keys)
print("get", [(value, kv.key, kv.version, kv.mod_revision) for value, kv in client.get_all()])
lease.revoke()

events, cancel = client.watch("\0", range_end="\0", start_revision=2)
for _ in range(6):
    event = next(events)
    print("watch", type(event).__name__, event.key, event.value, event.mod_revision)
cancel()
with client.lock("lock", ttl=60) as lock:
    print("lock", lock.is_acquired())
