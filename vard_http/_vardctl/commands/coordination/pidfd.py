"""Opens and signals pidfds: descriptors that refer to a process even if its ID is
reused.

Python has `os.pidfd_open` only if it was built against recent kernel headers, which conda-forge's
builds are not. The system calls are therefore made directly. They need Linux 5.3.
"""

import ctypes
import os
from typing import Final

# These numbers are the same on all architectures except Alpha and MIPS.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434

_LIBC: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Returns a descriptor that becomes readable when the process exits. Raises OSError."""
    flags = 0
    return _syscall(_SYS_PIDFD_OPEN, pid, flags)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Sends a signal to the process. Raises ProcessLookupError if it has been reaped."""
    siginfo = 0  # a null pointer
    flags = 0
    _syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, siginfo, flags)


def _syscall(*arguments: int) -> int:
    result: int = _LIBC.syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
