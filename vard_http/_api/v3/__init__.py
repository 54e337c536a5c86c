"""Serves etcd's v3 API.

- `assembly` builds the API of a member, so it is the place to start.
- `rpc` has the transports: gRPC and the JSON gateway.
- `services` has the handlers, which reach the replica and the store through `backend`.
- `leases` and `integrity` are the leader's work, with their requests between members.
"""
