"""Serves the HTTP endpoints of etcd's v2 API: keys, members and auth.

httpapi/ routes requests to them. They reach the data through a `Backend` (backend.py).

Start with execution.py.
"""
