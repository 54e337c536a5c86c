"""The v3 services on top of a member's Raft replica and MVCC store.

`api` builds all services and connects them to the transports, so it is the place to start. Every
request goes through `interceptors` to a service (such as `kv`), and from there through `executor`
to `member`.
"""
