"""Writes, renews and installs a cluster's certificates and configuration (docs/start/deploy.md).

Nothing here contacts a cluster, and a running member never imports it.

Start with commands.py.
"""
