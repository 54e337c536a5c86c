"""This module holds the entry points of `vard-http` (also `python -m vard_http`) and `vardctl`.

Importing a command takes a second on a slow machine. During that time Ctrl-C kills the process
directly, because Python would otherwise print a traceback from inside some library.
"""

import importlib
import signal
import sys


def main() -> int:
    """Runs `vard-http` and returns its exit status."""
    # sqlite-utils imports these if they are installed, which wastes 10 MB or more.
    for unused in ("numpy", "pandas"):
        sys.modules.setdefault(unused, None)  # type: ignore[arg-type]  # None blocks it
    return _run("vard_http.cli")


def ctl() -> int:
    """Runs `vardctl` and returns its exit status."""
    return _run("vard_http.ctl.main")


def _run(module: str) -> int:
    """Imports `module` and calls its `main`. Ctrl-C ends the process without a traceback."""
    interruptible = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if interruptible:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    command = importlib.import_module(module)
    if interruptible:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        status: int = command.main()
    except KeyboardInterrupt:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
        return 128 + signal.SIGINT  # PID 1 ignores signals without a handler
    return status


if __name__ == "__main__":
    sys.exit(main())
