"""Turns the requests of etcd's two APIs, and of vard's protocol, into reads and proposals.

It may import `_member` and the layers below that. Start with v2/execution.py for `/v2/keys`, and
with v3/services/kv.py for v3.
"""
