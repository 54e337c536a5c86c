"""Reads the data directories and snapshots of etcd 2.x to 3.7, without changing them.

directory.py is the entry point. It combines the v2 snapshot (snapshot.py), the v3 database
(database.py, bbolt.py) and the write-ahead log (wal.py, requests.py).

Start with directory.py.
"""

from vard_http._backup.etcd.directory import read_data_directory as read_data_directory
from vard_http._backup.etcd.directory import read_snapshot_file as read_snapshot_file
