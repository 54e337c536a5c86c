"""A key-value server with both APIs of etcd: Raft after Verdi, SQLite, aiohttp."""

__version__ = "0.6.0"

ETCD_VERSION = "3.4.23"
"""The etcd whose v2 API is served; what /version reports to clients."""
