"""Serves the HTTP API, with aiohttp (app.py) or the built-in listener (handler.py).

_server/routes.py lists the routes of both. Here are also the handlers that belong to neither
v2 nor v3, such as those of /health, /metrics and /vard/.

The package may import `v2`, `vard`, `web`, `_member` and the layers below that. It reaches Raft,
`storage` and `peer` only through the replica, apart from the types that `raft` exports. Start with
app.py.
"""
