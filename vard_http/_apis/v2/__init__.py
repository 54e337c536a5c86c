"""Serves the HTTP endpoints of etcd's v2 API: keys, members and auth.

httpapi/ routes requests to them. They reach the data through a `Backend` (backend.py).

The package may import `web`, `_member` and the layers below that. It reaches Raft, `storage` and
`peer` only through the replica, apart from the types that `raft` exports. Start with execution.py.
"""
