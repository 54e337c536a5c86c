"""This package is a key-value server that is compatible with etcd's v2 and v3 APIs.

It replicates with a Raft implementation that follows Verdi's, stores its data in SQLite, and uses
aiohttp.
"""

__version__ = "0.6.0"

ETCD_VERSION = "3.4.23"
"""The server implements the API of this etcd version and reports it in /version."""
