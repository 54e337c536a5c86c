"""Writes, renews and installs a cluster's certificates and configuration (docs/start/deploy.md).

Only removal.py contacts a cluster, and a running member imports nothing here.

Start with commands.py.
"""
