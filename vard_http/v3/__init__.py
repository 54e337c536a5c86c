"""etcd's v3 API.

- `rpc` has the transports: gRPC and the JSON gateway.
- `services` implements the RPCs (KV, Watch, Lease, Auth and others) on top of the Raft replica.
- `mvcc` is the multi-version key-value store to which log entries are applied.
- `pb` has the protobuf messages and their codecs.
"""
