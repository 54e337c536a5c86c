"""Writes, renews and installs a cluster's certificates and configuration (docs/start/deploy.md).

Nothing here contacts a cluster, and a running member never imports it.

It may import `embed`, `httpapi`, `_server` and the layers below those, but nothing else in
`_programs`. Start with commands.py.
"""
