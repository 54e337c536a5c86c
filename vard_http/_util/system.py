"""Holds the system calls that differ between Linux and macOS.

Each is chosen by whether it exists, not by the system's name. That also covers a Linux without
/proc, and lets tests/release/portability run the other branches on Linux.
"""

import contextlib
import errno
import fcntl
import functools
import os
import re
import resource
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

type SocketOption = tuple[int, int, int]
"""The level, name and value that `socket.setsockopt` takes."""

_PROC_SELF: Final = Path("/proc/self")

# Options of prctl(2).
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36

_FILE_CAPABILITIES: Final = 1 << 0 | 1 << 1 | 1 << 3
"""These are CAP_CHOWN, CAP_DAC_OVERRIDE and CAP_FOWNER."""

_MFD_CLOEXEC: Final = 1

_MACOS_OPEN_MAX: Final = 10240

_TCP_INFO_RTT: Final = struct.Struct("=68xI")
"""Extracts tcpi_rtt, in microseconds, from offset 68 of Linux's struct tcp_info."""

_READ_LOCK: Final = struct.pack("hhqqi0q", fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0)
"""Linux's `struct flock` for a read lock on the whole file."""

_F_FULLFSYNC: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)

NEEDS_FULL_FSYNC: Final = _F_FULLFSYNC is not None
"""On macOS, fsync(2) returns while the data is still in the drive's volatile cache."""


@functools.cache
def _c_function(name: str) -> Callable[..., int] | None:
    import ctypes

    return getattr(ctypes.CDLL(None), name, None)


# Files


def fsync(descriptor: int) -> None:
    """Makes a file or directory survive a power loss. Use it instead of `os.fsync`."""
    if _F_FULLFSYNC is not None:
        try:
            fcntl.fcntl(descriptor, _F_FULLFSYNC)
        except OSError as error:
            # Network file systems lack it. After any other error, a second sync could succeed
            # although the data is lost.
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
        else:
            return
    os.fsync(descriptor)


def may_manage_all_files() -> bool:
    """Returns whether this process can give a file to another user, and go on using it.

    Root can, unless it lacks some of Linux's capabilities, as it does in many containers.
    """
    if os.geteuid() != 0:
        return False
    try:
        status = (_PROC_SELF / "status").read_bytes()
    except OSError:
        return True
    effective = re.search(rb"^CapEff:\s*([0-9a-f]+)$", status, re.MULTILINE)
    return effective is None or int(effective[1], 16) & _FILE_CAPABILITIES == _FILE_CAPABILITIES


def drop_from_page_cache(descriptor: int, offset: int = 0) -> None:
    """Evicts the synced pages of a file, where the system can."""
    if sys.platform == "linux" and hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, offset, 0, os.POSIX_FADV_DONTNEED)


def start_writeback(descriptor: int, offset: int) -> None:
    """Starts to write a file to the disk from `offset` on without waiting, where the system can."""
    drop_from_page_cache(descriptor, offset)  # Linux keeps the pages that it has to write.


def descriptor_path(descriptor: int) -> Path:
    """Returns a path to a file from `open_unnamed` or `open_in_memory`."""
    return _PROC_SELF / "fd" / str(descriptor)


def open_unnamed(directory: Path) -> int | None:
    """Returns a new file without a name in `directory`, or None if that is not possible there."""
    if hasattr(os, "O_TMPFILE") and _PROC_SELF.exists():
        with contextlib.suppress(OSError):
            return os.open(directory, os.O_RDWR | os.O_TMPFILE, 0o600)
    return None


def open_in_memory() -> int | None:
    """Returns a new file that never reaches a disk, or None if the system has no such files."""
    if not _PROC_SELF.exists():
        return None
    if hasattr(os, "memfd_create"):
        return int(os.memfd_create("vard"))
    # A Python that was built against an old C library, such as conda-forge's, lacks the function.
    create = _c_function("memfd_create")
    descriptor = -1 if create is None else create(b"vard", _MFD_CLOEXEC)
    return descriptor if descriptor >= 0 else None


def lock_shared(descriptor: int) -> None:
    """Takes both kinds of lock that etcd may hold. Raises BlockingIOError or PermissionError."""
    # etcd uses open file description locks on a Linux that has them, and otherwise flock(2).
    if sys.platform == "linux" and hasattr(fcntl, "F_OFD_SETLK"):
        fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _READ_LOCK)
    fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)


# Sockets


def keepalive_options(
    idle_seconds: int, interval_seconds: int, *, probes: int = 0, timeout_ms: int = 0
) -> tuple[SocketOption, ...]:
    """Returns the options that turn on TCP's keepalive probes. A zero keeps the system's default.

    The connection ends after `probes` unanswered ones. On Linux, `timeout_ms` takes precedence,
    and also limits how long data may stay unacknowledged.
    """
    wanted = {
        "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE": idle_seconds,
        "TCP_KEEPINTVL": interval_seconds,
        "TCP_KEEPCNT": probes,
        "TCP_USER_TIMEOUT": timeout_ms,
    }
    available = [
        (socket.IPPROTO_TCP, getattr(socket, name), value)
        for name, value in wanted.items()
        if value and hasattr(socket, name)
    ]
    return ((socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1), *available)


def set_options(connection: socket.socket, options: tuple[SocketOption, ...]) -> None:
    """Sets socket options on `connection`.

    It tolerates a connection that was just reset, on which macOS rejects every option.
    """
    try:
        for option in options:
            connection.setsockopt(*option)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ECONNRESET):
            raise


def round_trip_seconds(connection: socket.socket) -> float | None:
    """Returns Linux's estimate for a TCP connection, and None elsewhere."""
    if not hasattr(socket, "TCP_INFO"):
        return None
    info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_RTT.size)
    microseconds: int = _TCP_INFO_RTT.unpack(info)[0]
    return microseconds / 1e6


def acknowledge_now(connection: socket.socket) -> None:
    """Sends a delayed ACK at once, where the system and the kind of socket allow it."""
    if hasattr(socket, "TCP_QUICKACK"):
        with contextlib.suppress(OSError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)


# Processes


def seconds_since_boot() -> float:
    """Reads a clock that runs during a suspend. On macOS, CLOCK_MONOTONIC does."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def raise_open_file_limit() -> None:
    """Raises the soft limit on open files as far as possible, as Go programs do."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports no hard limit, but enforces one.
    limit = max(soft, _MACOS_OPEN_MAX) if hard == resource.RLIM_INFINITY else hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))


def count_open_files() -> int | None:
    """Returns how many descriptors this process has, or None if the system does not list them."""
    names = _list_descriptors()
    return None if names is None else len(names)


def open_descriptors() -> Iterable[int]:
    """Returns the numbers of all descriptors of this process, and some that are not open."""
    names = _list_descriptors()
    if names is None:
        return range(resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    return map(int, names)


def _list_descriptors() -> list[str] | None:
    for directory in (_PROC_SELF / "fd", "/dev/fd"):
        with contextlib.suppress(FileNotFoundError):
            return os.listdir(directory)
    return None


def resident_bytes() -> int:
    """Returns this process's resident set size or, without /proc, the peak of it."""
    try:
        _, resident_pages, *_ = (_PROC_SELF / "statm").read_bytes().split()
    except FileNotFoundError:
        unit_bytes = 1 if sys.platform == "darwin" else 1024
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes
    return int(resident_pages) * resource.getpagesize()


def killed_with(parent_pid: int) -> Callable[[], None]:
    """Returns a `preexec_fn` that makes Linux kill the child, even a paused one, with its parent.

    Elsewhere the child outlives a parent that is killed.
    """
    prctl = _c_function("prctl")

    def in_child() -> None:
        # This must not take locks: other threads may have held them at the fork.
        if prctl is not None:
            prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent_pid:  # the parent died before prctl took effect
            os._exit(1)

    return in_child


def has_pidfds() -> bool:
    """Returns whether Linux's numbered system calls can be made. Only Linux has prctl."""
    return _c_function("prctl") is not None


def adopt_orphans() -> None:
    """Makes this process, on Linux, the parent of descendants whose own parent exits."""
    if (prctl := _c_function("prctl")) is not None:
        prctl(_PR_SET_CHILD_SUBREAPER, 1)


def reap_orphans(child_pid: int) -> None:
    """Reaps the adopted processes that have exited, but leaves the status of `child_pid`."""
    if hasattr(os, "waitid"):
        while exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if exited.si_pid == child_pid:
                return
            os.waitpid(exited.si_pid, 0)


def parent_pids(proc: Path = _PROC_SELF.parent) -> dict[int, int]:
    """Maps each process to its parent, from /proc or else from `ps`. Empty if neither works."""
    parents = {}
    for directory in proc.glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has exited during the scan
            # The format is "pid (name) state ppid ...", and the name may contain ")".
            stat = (directory / "stat").read_bytes()
            parents[int(directory.name)] = int(stat[stat.rindex(b")") + 1 :].split()[1])
    return parents or _parent_pids_from_ps()


def _parent_pids_from_ps() -> dict[int, int]:
    import subprocess

    try:
        listing = subprocess.run(["ps", "-A", "-o", "pid=", "-o", "ppid="], capture_output=True)
    except OSError:
        return {}
    return {int(pid): int(parent) for pid, parent in map(bytes.split, listing.stdout.splitlines())}
