"""`python -m vard_http`, and where both commands begin.

Loading a command takes a second on a slow machine. Until that is done Ctrl-C simply ends the
process: Python would show the line of some library at which it was interrupted.
"""

import importlib
import signal
import sys


def main() -> int:
    """The command `vard-http`."""
    # sqlite-utils would load these wherever they are installed: 10 MB and more that nothing uses.
    for unused in ("numpy", "pandas"):
        sys.modules.setdefault(unused, None)  # type: ignore[arg-type]  # None bars an import
    return _run("vard_http.cli")


def ctl() -> int:
    """The command `vardctl`."""
    return _run("vard_http.ctl.main")


def _run(module: str) -> int:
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
        return 128 + signal.SIGINT  # process 1 is still there
    return status


if __name__ == "__main__":
    sys.exit(main())
