"""Mounts small disks, and fills them."""

import errno
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def small_disk(path: Path, size: int) -> Iterator[Path]:
    """Mounts a tmpfs of `size` bytes, which requires root."""
    mount = ["mount", "-t", "tmpfs", "-o", f"size={size}", "none", str(path)]
    if os.geteuid() or subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("only root outside of a container may mount a file system")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)


def fill_disk(disk: Path, free_bytes: int) -> None:
    """Grows the file "ballast" until only `free_bytes` are free."""
    while True:
        stats = os.statvfs(disk)
        excess = stats.f_bavail * stats.f_frsize - free_bytes
        if excess <= 0:
            return
        with (disk / "ballast").open("ab") as ballast:
            try:
                os.posix_fallocate(ballast.fileno(), ballast.tell(), excess)
            except OSError as error:
                # If the member has taken some of the space since, nothing is allocated at all.
                if error.errno != errno.ENOSPC:
                    raise
