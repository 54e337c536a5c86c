"""Reads the data directories and snapshots of etcd 2.x to 3.7, without changing them.

directory.py combines the v2 snapshot (snapshot.py), the v3 database (database.py, bbolt.py) and the
write-ahead log (wal.py, log.py). requests.py replays that log, from where resumption.py says.
losses.py finds what the database has lost. snapshot_file.py reads what `etcdctl snapshot save`
writes.

Start with directory.py.
"""
