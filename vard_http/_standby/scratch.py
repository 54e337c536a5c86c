"""Large temporary files. They have no name, so a crash leaves nothing.

The source may share the disk. Its syncs wait while the system writes back or frees a gigabyte at
once, so these files grow and shrink in small steps, each of which is synced.
"""

import contextlib
import os
import tempfile
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._backup.scheduled.preconditions import require_space
from vard_http._replica import ServerReplica
from vard_http._util.system import fsync

SHRINK_BYTES: Final = 16 << 20


def temporary_file(replica: ServerReplica) -> BinaryIO:
    return tempfile.TemporaryFile(dir=replica.settings.data_dir)


def append_to(file: BinaryIO, replica: ServerReplica, data: bytes | bytearray) -> None:
    """Appends `data` to the file and syncs it.

    Blocks. Raises OSError rather than fill the disk of the data directory.
    """
    require_space(replica, Path(replica.settings.data_dir), len(data))
    file.write(data)
    file.flush()
    fsync(file.fileno())


def discard(file: BinaryIO) -> None:
    """Shrinks a temporary file step by step, and closes it.

    Blocks, and closes the file even if the rest of a failed write cannot be flushed.
    """
    with contextlib.suppress(OSError), file:
        for size in reversed(range(SHRINK_BYTES, file.seek(0, os.SEEK_END), SHRINK_BYTES)):
            file.truncate(size)
            fsync(file.fileno())
