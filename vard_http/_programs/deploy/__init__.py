"""Writes, renews and installs a cluster's certificates and configuration (docs/deploy.md).

Nothing here contacts a cluster, and a running member never imports it.
"""
