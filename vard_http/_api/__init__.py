"""Turns the requests of etcd's two APIs, and of vard's protocol, into reads and proposals.

Start with v2/execution.py for `/v2/keys`, and with v3/services/kv.py for v3.
"""
