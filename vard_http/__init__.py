"""A key-value server that is compatible with etcd's v2 and v3 APIs.

It replicates with a Raft implementation that follows Verdi's. A write passes through three files:

1. `_api/aiohttp_app/app.py` is the aiohttp application, which handles /v2/keys.
2. `_replica/requests/proposals.py` takes the write to the Raft leader.
3. `_storage/log.py` appends it to the Raft log in SQLite, with WAL and an fsync.

Comments cite "v2 contract N", "v3 contract N" and "3.5-3.7 contract N". These are sections of
etcd-v2-contract.md, etcd-v3-contract.md and etcd-today-contract.md in docs/internals/, which
specify the behaviour of etcd that this server reproduces.
"vard" is the key-value store of the Verdi project, whose wire protocol is served too.
"""

__version__ = "0.15.0"

ETCD_VERSION = "3.4.23"
"""The server implements the API of this etcd version and reports it in /version."""
