"""The file beside the snapshot that lets another run finish or undo a hand-back."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path

import msgspec

from vard_http._standby.errors import Refused
from vard_http._util.files import atomic_write, fsync_directory


class Step(StrEnum):
    """Lists the steps of a hand-back.

    Each is recorded before it begins. No step leads from UNDOING to RELEASING, or back.
    """

    SAVING = "saving"
    SWITCHING = "switching"
    UNDOING = "undoing"
    """The old cluster may accept writes."""
    RELEASING = "releasing"
    """etcd may accept writes."""
    DONE = "done"


class AuthState(msgspec.Struct, frozen=True):
    is_enabled: bool
    revision: int


class Fingerprint(msgspec.Struct, frozen=True):
    """Summarizes a member's data, and is equal on members that have the same data."""

    revision: int
    compact_revision: int
    hash: int
    lease_count: int
    auth: AuthState


class Record(msgspec.Struct, frozen=True, kw_only=True):
    step: Step = Step.SAVING
    fence: int
    old_id: int
    old_urls: tuple[str, ...]
    etcd_urls: tuple[str, ...]
    is_isolated: bool = False
    """The operator's word that clients leave the old cluster, which then need not stop."""
    etcd_id: int = 0
    """Is known from RELEASING on."""
    saved: Fingerprint | None = None
    """Is known from SWITCHING on."""
    has_strict_fence: bool = False
    """The members reject a disarm. Versions before 0.13 omit this, and theirs may not.

    For such a journal, --accept-snapshot is the operator's word that nobody has disarmed them.
    """
    discards_v2: bool = True
    """v2 keys may stay behind. Otherwise one that appears undoes the move."""
    has_v2_keys: bool = False


class Journal:
    """Stores the record of a hand-back beside its snapshot.

    Its methods raise OSError and Refused.
    """

    def __init__(self, snapshot: Path) -> None:
        self.snapshot = snapshot
        self.path = Path(f"{snapshot}.journal")

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Locks the journal during the block, so that no run undoes what another is finishing."""
        path = Path(f"{self.snapshot}.lock")
        busy = Refused(f"another vardctl is working on {self.snapshot}")
        with path.open("ab") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise busy from None
            if not os.fstat(file.fileno()).st_nlink:
                raise busy  # Its holder has just deleted it, so a third run could lock a new file.
            try:
                yield
            finally:
                path.unlink(missing_ok=True)

    def read(self) -> Record | None:
        try:
            return msgspec.json.decode(self.path.read_bytes(), type=Record)
        except FileNotFoundError:
            return None
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Refused(f"{self.path} is not the journal of a hand-back: {error}") from None

    def find_unfinished(self, old_id: int) -> Path | None:
        """Returns the snapshot of an unfinished hand-back of that cluster in the same directory."""
        for path in sorted(self.path.parent.glob("*.journal")):
            with suppress(OSError, Refused):  # It may be another program's.
                other = Journal(path.with_suffix(""))
                record = other.read()
                if record and record.old_id == old_id and record.step is not Step.DONE:
                    return other.snapshot
        return None

    def write(self, record: Record) -> None:
        with atomic_write(self.path, inherits_owner=False) as file:
            file.write(msgspec.json.encode(record))

    def discard(self) -> None:
        self.snapshot.unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)
        fsync_directory(self.path.parent)
