"""What one server without faults or concurrency would respond, by etcd's contracts.

It imports nothing of the server, so the two cannot share a mistake in code. States are immutable.
A request is any object with etcd's class and field names, and a response is a dictionary.

| module | content |
| --- | --- |
| `state` | v3's state |
| `keys`, `accounts` | the KV and Auth services |
| `permissions` | who may send what |
| `v3` | leases, alarms, and `execute` for all of v3 |
| `v2` | v2's tree |
"""
