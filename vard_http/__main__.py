"""The entry points of `vard-http` (also `python -m vard_http`) and `vardctl`.

Importing a command takes a second on a slow machine. During that time Ctrl-C kills the process
directly, because Python would otherwise print a traceback from inside some library.

The kernel discards a signal for PID 1, the first process of a container, unless it has a handler.
So there, handlers are installed before anything is imported.
"""

import atexit
import gc
import importlib
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager

_CLEANUP_SECONDS = 5
"""A command that has got SIGTERM or SIGHUP is ended after this long, even if its cleanup hangs."""

_OBJECTS_PER_COLLECTION = 50_000
"""With Python's 700, a command that holds many keys would search them for cycles very often."""


class _Terminated(SystemExit):
    """Unwinds the stack after a signal. asyncio would swallow any other base class."""

    def __init__(self, number: int) -> None:
        super().__init__(128 + number)
        self.number = number


def main() -> int:
    """Runs `vard-http` and returns its exit status."""
    # sqlite-utils and structlog import these if they are installed, which wastes 10 MB or more.
    for unused in ("numpy", "pandas", "greenlet"):
        sys.modules.setdefault(unused, None)  # type: ignore[arg-type]  # None blocks it
    # structlog imports rich for tracebacks in colour, which takes 60 ms. The log has no colours.
    return _run("vard_http._cli.main", without="rich", is_server=_is_server(sys.argv[1:]))


def ctl() -> int:
    """Runs `vardctl` and returns its exit status."""
    return _run("vard_http._vardctl.main")


def _is_server(arguments: list[str]) -> bool:
    """Returns whether the command runs until it is stopped, so that stopping it is no failure."""
    if not arguments or arguments[0].startswith("-"):
        return "snapshot" not in arguments  # Flags may precede `snapshot restore`.
    return arguments[0] in ("gateway", "dev")


def _run(module: str, *, without: str = "", is_server: bool = False) -> int:
    """Imports `module` and calls its `main`. Ctrl-C ends the process without a traceback.

    During the import, the library `without` appears not to be installed.
    """

    def exit_now(number: int, _frame: object) -> None:
        os._exit(0 if is_server else 128 + number)

    is_init = os.getpid() == 1
    if is_init:
        signal.signal(signal.SIGTERM, exit_now)
    interruptible = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if interruptible:
        signal.signal(signal.SIGINT, exit_now if is_init else signal.SIG_DFL)
    # Importing creates many objects but no garbage, so collections would only take time.
    gc.disable()
    with _hidden(without):
        command = importlib.import_module(module)
        if is_server:  # Its objects last as long as the process, so they are frozen too.
            importlib.import_module("vard_http._server.standalone")
    gc.freeze()
    gc.set_threshold(_OBJECTS_PER_COLLECTION)
    gc.enable()
    # A server installs its own handlers as soon as it has anything to shut down.
    if interruptible and not (is_init and is_server):
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        if not is_server:
            _unwind_on_termination()
        status: int = command.main()
    except KeyboardInterrupt:
        return _die_by(signal.SIGINT)
    except _Terminated as terminated:
        return _die_by(terminated.number)
    # Python restores the default handler as it exits. A late Ctrl-C would then replace the status,
    # which matters for a command such as `move`, where Ctrl-C is the usual way to finish.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    return status


def _unwind_on_termination() -> None:
    """Lets a command delete its temporary files, which can hold decrypted data, and its uploads."""
    # nohup has set SIGHUP to be ignored.
    numbers = [
        each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) != signal.SIG_IGN
    ]

    def give_up(number: int) -> None:
        atexit._run_exitfuncs()  # This deletes the temporary directories that are left.
        os._exit(128 + number)

    def unwind(number: int, _frame: object) -> None:
        # timeout(1) sends its signal twice, and the second must not interrupt the cleanup.
        for each in numbers:
            signal.signal(each, lambda *_: None)
        signal.signal(signal.SIGALRM, lambda *_: give_up(number))
        signal.alarm(_CLEANUP_SECONDS)
        raise _Terminated(number)

    for each in numbers:
        signal.signal(each, unwind)


def _die_by(number: int) -> int:
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)
    return 128 + number  # PID 1 ignores signals without a handler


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
