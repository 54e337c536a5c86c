"""This package implements the v3 services on top of a member's Raft replica and MVCC store.

`api` builds all services and connects them to the transports, so it is the place to start. Requests
normally go from a service (such as `kv`) through `executor` to `member`. The most common ones skip
those steps: see `fastpath`.
"""
