"""Serves etcd's v2 API from the keys of a v3 store.

`vard-http gateway` uses it in front of an external etcd, and `--v2-data=v3:PREFIX` on a member's
own v3 store. That store is called the upstream. Reads and watches are served from an in-memory
mirror (`mirror`), which a v3 watch updates (`upstream`). Writes become v3 transactions
(`planning`), and TTLs become leases (`leases`).

Start with backend.py.
"""
