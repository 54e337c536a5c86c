"""Backs up, restores and imports the data of a cluster.

archive.py is the format of a backup file, and archive_content.py decodes the state in it.
etcd/ reads etcd's own files, and new_cluster.py turns either into a data directory.
locations/ stores and encrypts files, continuous/ ships the log, and recovery/ finds a state in
them. online.py copies between running servers, with copy_v2.py (its rule is in ledger.py) and
copy_v3.py.

Start with archive.py.
"""

from vard_http._backup.errors import TransferError as TransferError
