"""Keeps snapshot chunks on disk, so that a restore of any size needs little memory."""

import os
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from pathlib import Path

from vard_http._backup.target_directory import scratch_parent


class Spool:
    """Holds chunks in a file without a name, which ends with the object or the process."""

    def __init__(self, data_dir: Path | None, chunks: Iterable[bytes] = ()) -> None:
        """Creates the file and appends `chunks`.

        The file is on the disk of `data_dir`, or else in the system's temporary directory.
        """
        self._file = tempfile.TemporaryFile(dir=scratch_parent(data_dir), buffering=0)  # noqa: SIM115
        weakref.finalize(self, self._file.close)
        self._offsets = [0]
        for chunk in chunks:
            self.append(chunk)

    def append(self, chunk: bytes) -> None:
        rest = memoryview(chunk)
        while rest:
            rest = rest[self._file.write(rest) :]
        self._offsets.append(self._offsets[-1] + len(chunk))

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def __getitem__(self, position: int) -> bytes:
        start = self._offsets[position]
        return os.pread(self._file.fileno(), self._offsets[position + 1] - start, start)

    def __iter__(self) -> Iterator[bytes]:
        return map(self.__getitem__, range(len(self)))
