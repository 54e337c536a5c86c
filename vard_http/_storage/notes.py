"""What a member must remember about its database even if it cannot use that. It is a format."""

from pathlib import Path
from typing import Final

import msgspec

from vard_http._storage.errors import StorageInDoubt, unusable
from vard_http._util.files import atomic_write
from vard_http.raft.incarnation import Incarnation

NOTES: Final = "vard.db-notes"


class OutdatedNote(msgspec.Struct, frozen=True):
    """Records that the database is outdated, since the member that has proved it may go down."""

    cluster_id: int
    member_id: int
    required_index: int
    """A log that reaches this index is of a later copy, which an operator has put in place."""
    cause: str
    survivor: str = ""
    """If the others had no quorum without this member, the URL of the one to force."""
    has_diverged: bool = False
    """It has writes that the others lack."""

    @property
    def is_about_first_run_by_0_9(self) -> bool:
        """Returns whether 0.9 wrote this note because the directory was new or restored.

        That release stored only the text of the cause, which is therefore a format.
        """
        return self.cause.endswith("it has run before, but its directory is new or restored")


class Notes(msgspec.Struct, frozen=True, omit_defaults=True):
    incarnation: Incarnation | None = msgspec.field(default=None, name="history")
    verdict: OutdatedNote | None = None
    superseded_by: Incarnation | None = None
    """The incarnation of a forced cluster that has removed this member."""
    force_flag: bool | None = None
    """Whether the last start had --force-new-cluster. The notes of 0.9 lack it."""

    def had_force_flag(self, incarnation: Incarnation | None) -> bool:
        """Returns whether the last start had --force-new-cluster.

        A forced incarnation implies the flag, until a start of it without the flag is noted.
        """
        if incarnation is not None and incarnation.origin == "forced":
            return incarnation != self.incarnation or self.force_flag is not False
        return bool(self.force_flag)


def read_notes(data_dir: Path) -> Notes:
    """Returns the notes in `data_dir`, which are empty without the file. Raises StorageError."""
    path = data_dir / NOTES
    try:
        return msgspec.json.decode(path.read_bytes(), type=Notes)
    except FileNotFoundError:
        return Notes()
    except OSError as error:
        raise unusable(data_dir, error) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageInDoubt(
            f"{path} is unreadable ({error}), and may have said that this member's data is"
            " outdated; delete that file while the other members are running"
        ) from error


def write_notes(data_dir: Path, notes: Notes) -> None:
    """Replaces the notes in `data_dir` atomically. Raises OSError."""
    with atomic_write(data_dir / NOTES) as file:
        file.write(msgspec.json.encode(notes))
