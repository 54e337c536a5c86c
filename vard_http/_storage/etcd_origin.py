"""Records which files of etcd a member's data was taken from, and keeps etcd off its directory.

The record is a format.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from vard_http._storage.errors import StorageError, unusable
from vard_http._util.files import atomic_write, is_present

ORIGIN: Final = "vard.db-etcd"

OLD_COPY: Final = "member.before-vard"
"""etcd's `member/` gets this name after the first write. A later copy gets a number after it."""

_NOTICE: Final = f"""\
This is a data directory of vard-http, and its data is in vard.db*.
This file stops etcd, which would serve an empty or outdated store here.
If etcd has run here, its last files are in {OLD_COPY}, unless they have been deleted.
""".encode()

Origin = Mapping[str, str]
"""Maps the ID of each member of etcd to the fingerprint of its files at the time of the import."""


def has_etcd_files(data_dir: Path) -> bool:
    """Returns whether `data_dir` is a data directory of etcd. Raises StorageError."""
    try:
        return any(is_present(data_dir / "member" / name) for name in ("snap", "wal"))
    except OSError as error:
        raise unusable(data_dir, error) from error


def block_etcd(data_dir: Path) -> None:
    """Puts a file where etcd would create `member/`, unless something is there. Raises OSError."""
    path = data_dir / "member"
    if not os.path.lexists(path):
        with atomic_write(path) as file:
            file.write(_NOTICE)


def old_copies(data_dir: Path) -> list[Path]:
    """Returns the directories to which etcd's files have been moved, the latest one last."""
    copies = [*data_dir.glob(OLD_COPY), *data_dir.glob(f"{OLD_COPY}.[0-9]*")]
    return sorted(copies, key=lambda copy: (len(copy.name), copy.name))


def read_origin(data_dir: Path) -> Origin:
    """Returns the record, which is empty unless the data is from etcd. Raises StorageError."""
    path = data_dir / ORIGIN
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, str])
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise unusable(data_dir, error) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StorageError(
            f"{path} is unreadable ({error}); move it away, and etcd's files too"
        ) from error


def write_origin(data_dir: Path, origin: Origin) -> None:
    """Replaces the record atomically. Raises OSError."""
    with atomic_write(data_dir / ORIGIN) as file:
        file.write(msgspec.json.encode(origin))
