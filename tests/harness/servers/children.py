"""Makes sure that no child process outlives the test run that started it."""

import ctypes
import os
import resource
import signal

_PR_SET_PDEATHSIG = 1
_LIBC = ctypes.CDLL(None, use_errno=True)


def die_with_parent(parent_pid, limits):
    """Runs in a new child: sets its resource `limits` and has it killed when its parent exits."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    for which, limit in limits.items():
        resource.setrlimit(which, limit)
    if os.getppid() != parent_pid:
        # The parent exited before the call of prctl.
        os._exit(1)
