"""Compiles shim.c, an LD_PRELOAD fault injector, and controls it by a shared file."""

import hashlib
import mmap
import os
import shutil
import struct
import subprocess
import tempfile
from enum import IntEnum, IntFlag
from pathlib import Path
from typing import Final

SOURCE: Final = Path(__file__).with_name("shim.c")
MISSING: Final = "no C compiler (cc): clock, disk and power faults are left out"
HANG_US: Final = 3600 * 1_000_000
"""A sync with this delay waits until the delay is changed."""

_FIELDS: Final = (
    "clock_offset_ns",
    "sync_delay_us",
    "sync_error",
    "write_error",
    "cut_after",
    "cut_policy",
    "cut_seed",
    "journal",
    "sync_lies",
    "operations",
    "cuts",
    "dropped",
    "torn",
    "kept",
    "names_dropped",
    "fail_calls",
    "fail_first",
    "fail_last",
    "fail_error",
    "fail_signal",
    "calls",
    "crash_in_sync",
    "crashes_in_sync",
)
_WORD: Final = struct.Struct("=q")


class Policy(IntEnum):
    """Selects which unsynced writes survive a power cut."""

    DROP_ALL = 0
    KEEP_PREFIX = 1
    """The first writes survive, followed by some sectors of one more."""
    KEEP_SCATTERED = 2
    """Arbitrary sectors of arbitrary writes survive."""


class Crash(IntEnum):
    """Selects how a process ends during a delayed sync."""

    KILL = 1
    """Its unsynced writes survive."""
    POWER_CUT = 2


class Calls(IntFlag):
    """Selects the system calls among which the n-th one fails."""

    READS = 1
    """Opening an existing file counts as a read."""
    WRITES = 2
    SYNCS = 4
    METADATA = 8
    """Creating, truncating, renaming and removing."""
    CHANGES = WRITES | SYNCS | METADATA


def compiled() -> Path | None:
    """Returns the shared library, compiling it if needed, or None if there is no compiler."""
    compiler = shutil.which("cc")
    if compiler is None:
        return None
    digest = hashlib.sha256(SOURCE.read_bytes()).hexdigest()[:16]
    library = Path(tempfile.gettempdir()) / f"vard-http-campaign-{os.getuid()}-{digest}.so"
    if not library.exists():
        draft = library.with_suffix(f".{os.getpid()}")
        command = [compiler, "-shared", "-fPIC", "-O2", "-o", str(draft), str(SOURCE), "-ldl"]
        subprocess.run([*command, "-lpthread"], check=True)
        draft.rename(library)
    return library


class Shim:
    """Controls faults for one process's files in `directory`. Settings survive its restarts."""

    def __init__(self, library: Path, directory: Path, control: Path) -> None:
        self._library = library
        self._directory = directory
        self._control = control
        control.touch()
        with control.open("r+b") as file:
            # Emptying the file first would crash a process that has it mapped, such as this one.
            file.write(bytes(mmap.PAGESIZE))
            file.flush()
            self._memory = mmap.mmap(file.fileno(), mmap.PAGESIZE)

    def environment(self) -> list[str]:
        """Returns the NAME=VALUE variables that load the shim into a process."""
        return [
            f"LD_PRELOAD={self._library}",
            f"CAMPAIGN_SHIM_CONTROL={self._control}",
            f"CAMPAIGN_SHIM_DIRECTORY={self._directory.resolve()}",
        ]

    def set(self, **fields: int) -> None:
        """Changes settings, even while the process runs. shim.c defines their names and units."""
        for name, value in fields.items():
            _WORD.pack_into(self._memory, _FIELDS.index(name) * _WORD.size, value)

    def get(self, field: str) -> int:
        value: int = _WORD.unpack_from(self._memory, _FIELDS.index(field) * _WORD.size)[0]
        return value

    def arm(self, after: int, policy: Policy, seed: int) -> None:
        """Schedules a power cut at the `after`th file operation from now."""
        self.set(cut_policy=policy, cut_seed=seed, cut_after=after)

    def close(self) -> None:
        self._memory.close()
