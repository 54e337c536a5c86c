"""Reads v2's data from a database that began as a snapshot of vard_http.

etcd keeps the bucket without knowing it, so the data is current only until etcd has run.
"""

from pathlib import Path

from vard_http._api.v3.services.etcd_database import V2_BUCKET
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.v2 import StoreSnapshotError


def is_v2_withheld(database: DatabaseReader) -> bool:
    return V2_BUCKET in database.buckets and not database.last(V2_BUCKET)


def restore_v2(machine: ServerMachine, database: DatabaseReader, path: Path | str) -> None:
    """Replaces the machine's v2 store if the database has one. Raises TransferError."""
    if database.last(V2_BUCKET):
        try:
            machine.restore(chunk for _, chunk in database.bucket(V2_BUCKET))
        except StoreSnapshotError as error:
            raise TransferError(f"{path} is damaged: in v2's data, {error}") from error
