"""Stores a member's durable state in one SQLite file.

That state is the Raft log, the term and vote, the snapshots, the v3 store's rows and the key
history. Raft state is made durable before the member responds to anyone. Start with `open_storage`
in opening.py and with `Storage` in storage.py.
"""

from vard_http._storage.database import FreeSpace as FreeSpace
from vard_http._storage.durable import Durable as Durable
from vard_http._storage.durable import Identity as Identity
from vard_http._storage.errors import StorageError as StorageError
from vard_http._storage.errors import StorageFailed as StorageFailed
from vard_http._storage.errors import StorageFull as StorageFull
from vard_http._storage.opening import create_storage as create_storage
from vard_http._storage.opening import exists as exists
from vard_http._storage.opening import open_storage as open_storage
from vard_http._storage.storage import SnapshotWriter as SnapshotWriter
from vard_http._storage.storage import Storage as Storage
