"""This module holds the entry points of `vard-http` (also `python -m vard_http`) and `vardctl`.

Importing a command takes a second on a slow machine. During that time Ctrl-C kills the process
directly, because Python would otherwise print a traceback from inside some library.
"""

import gc
import importlib
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager


def main() -> int:
    """Runs `vard-http` and returns its exit status."""
    # sqlite-utils imports these if they are installed, which wastes 10 MB or more.
    for unused in ("numpy", "pandas"):
        sys.modules.setdefault(unused, None)  # type: ignore[arg-type]  # None blocks it
    # structlog imports rich for tracebacks in colour, which takes 60 ms. The log has no colours.
    return _run("vard_http.cli", without="rich")


def ctl() -> int:
    """Runs `vardctl` and returns its exit status."""
    return _run("vard_http.ctl.main")


def _run(module: str, *, without: str = "") -> int:
    """Imports `module` and calls its `main`. Ctrl-C ends the process without a traceback.

    During the import, the library `without` appears not to be installed.
    """
    interruptible = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if interruptible:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Importing creates many objects but no garbage, so collections would only take time.
    gc.disable()
    with _hidden(without):
        command = importlib.import_module(module)
    gc.freeze()
    gc.enable()
    if interruptible:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        status: int = command.main()
    except KeyboardInterrupt:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
        return 128 + signal.SIGINT  # PID 1 ignores signals without a handler
    return status


@contextmanager
def _hidden(library: str) -> Iterator[None]:
    """Makes an import of `library` fail during the block, unless it is already imported."""
    if not library or library in sys.modules:
        yield
        return
    sys.modules[library] = None  # type: ignore[assignment]  # None blocks it
    try:
        yield
    finally:
        del sys.modules[library]


if __name__ == "__main__":
    sys.exit(main())
