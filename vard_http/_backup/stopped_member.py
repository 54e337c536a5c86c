"""Reads the data directory of a stopped vard_http member, for a backup or an inspection."""

from pathlib import Path
from typing import Final, NamedTuple

import bcrypt

from vard_http._backup.archive_content import Content
from vard_http._backup.errors import TransferError
from vard_http._statemachine import ServerMachine, UnknownCommand, replay
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2.auth_json import encode_user
from vard_http._statemachine.v2.auth_model import ROOT, User
from vard_http._statemachine.v2.auth_store import USERS_PATH
from vard_http._statemachine.v2_history import KeyHistoryApplier
from vard_http._storage import Durable, Storage
from vard_http._storage.reading import open_copy

_BCRYPT_MAX_PASSWORD_BYTES: Final = 72
_BCRYPT_COST: Final = 10


class Replayed(NamedTuple):
    """Holds a member's state after the last entry of its log."""

    machine: ServerMachine
    v3: V3Applier
    durable: Durable
    last_index: int
    last_term: int


def replay_member(storage: Storage, data_dir: Path) -> Replayed:
    """Applies the whole log in a copy of `data_dir`. It raises as `read_member` does."""
    recovered = storage.recover()
    v3 = V3Applier(storage.revisions, storage.history)
    machine = ServerMachine((v3, KeyHistoryApplier(storage.history)))
    index = 0
    term = 0
    try:
        if recovered.snapshot is not None:
            index = recovered.snapshot.index
            term = recovered.snapshot.term
            machine.restore(storage.read_snapshot(recovered.snapshot))
        for entry in recovered.entries:
            if entry.index > index:
                replay(machine, entry)
                index = entry.index
                term = entry.term
    except UnknownCommand as error:
        raise TransferError(str(error)) from error
    if index == 0:
        raise TransferError(
            f"{data_dir} holds nothing yet: its member has never received a log entry"
        )
    return Replayed(machine, v3, recovered, index, term)


def read_member(
    data_dir: Path, root_password: bytes = b"", *, scratch: Path | None = None
) -> Content:
    """Returns a stopped member's state after its whole log. `root_password` resets root's password.

    The directory stays unchanged. A temporary copy is made in `scratch`, by default in $TMPDIR.

    Entries at the end of the log are applied even if they are not known to be committed, because
    any of them may have been acknowledged. Raises StorageError and TransferError, and
    StoreSnapshotError or CommandError for data that vard_http did not write.
    """
    with open_copy(data_dir, scratch) as storage:
        machine, v3, _, index, term = replay_member(storage, data_dir)
        if root_password:
            salt = bcrypt.gensalt(_BCRYPT_COST, prefix=b"2a")  # the variant that etcd writes
            hashed = bcrypt.hashpw(root_password[:_BCRYPT_MAX_PASSWORD_BYTES], salt)
            root = encode_user(User(ROOT, hashed, (ROOT,)))
            machine.store.set(b"%b/%b" % (USERS_PATH, ROOT), root, now=0)
            v3.store.auth.reset_root(hashed)
        chunks = list(machine.freeze_appliers())
        return Content(machine, storage.identity.cluster_id, index, term, f"{index:x}", chunks)
