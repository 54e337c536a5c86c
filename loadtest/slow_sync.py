"""Usage: slow_sync.py FILE COMMAND...

Runs the command, under the same process ID, as if each fsync and fdatasync took longer by the
milliseconds in FILE. A change of FILE also applies to the syncs that already wait, so "inf" hangs
them until the next change. The disk's throughput stays the same.

A seccomp filter hands these two calls to a helper process, so Go and Python get the same disk.
LD_PRELOAD would miss Go. It needs Linux 5.8 on x86-64.
"""

import ctypes
import fcntl
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

# The numbers of system calls.
_FSYNC = 74
_FDATASYNC = 75
_SECCOMP = 317
_PIDFD_OPEN = 434

# From linux/bpf_common.h, linux/prctl.h and linux/seccomp.h.
_LOAD = 0x20
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_NO_NEW_PRIVS = 38
_ALLOW = 0x7FFF0000
_NOTIFY = 0x7FC00000
_SET_FILTER = 1
_NEW_LISTENER = 8
_CONTINUE = 1
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_NOTIFICATION_BYTES = 80

_REREAD_SECONDS = 0.05
"""A waiting sync notices a change of the file after at most this time."""


def wrapper(setting: Path) -> list[str]:
    """Returns the words that precede a command whose syncs `set_delay` controls."""
    return [sys.executable, "-I", __file__, str(setting)]


def set_delay(setting: Path, milliseconds: float) -> None:
    """Replaces the file atomically, because the helper may read it at any time."""
    draft = setting.with_suffix(".new")
    draft.write_text(str(milliseconds))
    draft.replace(setting)


def _install_filter() -> int:
    """Returns the descriptor on which the syncs of this process are announced."""
    steps = [
        (_LOAD, 0, 0, 0),
        (_JUMP_IF_EQUAL, 2, 0, _FSYNC),
        (_JUMP_IF_EQUAL, 1, 0, _FDATASYNC),
        (_RETURN, 0, 0, _ALLOW),
        (_RETURN, 0, 0, _NOTIFY),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_NO_NEW_PRIVS, 1, 0, 0, 0)
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    listener: int = libc.syscall(_SECCOMP, _SET_FILTER, _NEW_LISTENER, program)
    if listener < 0:
        sys.exit(f"cannot slow down syncs: seccomp: {os.strerror(ctypes.get_errno())}")
    return listener


def _open_own_pidfd() -> int:
    """conda-forge's Python lacks `os.pidfd_open`, and importing vard_http would slow each start."""
    pidfd: int = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, os.getpid(), 0)
    if pidfd < 0:
        sys.exit(f"cannot slow down syncs: pidfd_open: {os.strerror(ctypes.get_errno())}")
    return pidfd


def _delay_syncs(listener: int, process: int, setting: Path) -> None:
    waiting: deque[tuple[float, int]] = deque()
    """Holds the time of arrival and the ID of each call."""
    delay_seconds = 0.0
    pending = select.poll()
    pending.register(listener, select.POLLIN)
    while True:
        timeout = None
        if waiting:
            remaining = waiting[0][0] + delay_seconds - time.monotonic()
            timeout = min(max(0, remaining), _REREAD_SECONDS)
        if process in select.select([listener, process], [], [], timeout)[0]:
            return
        with suppress(FileNotFoundError):  # A signal interrupted the call, which will come again.
            has_call = any(events & select.POLLIN for _, events in pending.poll(0))
            if has_call:
                notification = fcntl.ioctl(listener, _RECEIVE, bytes(_NOTIFICATION_BYTES))
                (call,) = struct.unpack_from("Q", notification)
                waiting.append((time.monotonic(), call))
            if has_call or timeout == _REREAD_SECONDS:
                delay_seconds = float(setting.read_text()) / 1000
            while waiting and waiting[0][0] + delay_seconds <= time.monotonic():
                _, call = waiting.popleft()
                fcntl.ioctl(listener, _SEND, struct.pack("QqiI", call, 0, 0, _CONTINUE))


def main(setting: str, *command: str) -> None:
    ours, helpers = socket.socketpair()
    process = _open_own_pidfd()
    if os.fork() == 0:
        ours.close()
        os.setsid()  # The helper's memory and time must not count as the server's.
        for descriptor in socket.recv_fds(helpers, 1, 1)[1]:
            _delay_syncs(descriptor, process, Path(setting))
        os._exit(0)
    socket.send_fds(ours, [b"."], [_install_filter()])  # A descriptor needs a byte to travel with.
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(*sys.argv[1:])
