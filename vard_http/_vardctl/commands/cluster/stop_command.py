"""Runs --stop-source or --switch so that none of its processes outlives a move that has failed.

They would stop a source that serves again. So a supervisor process runs the command, and ends all
its descendants when the socket to vardctl closes, which even SIGKILL does. They stay in vardctl's
process group, where ssh and sudo can prompt on the terminal.
"""

import contextlib
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from typing import Final, Self

from vard_http._vardctl.commands.coordination.processes import (
    TERMINATING_SIGNALS,
    ChildProcess,
)

# Each message is one byte. The supervisor's second one is the command's exit status.
_READY: Final = b"r"
_START: Final = b"s"
_RELEASE: Final = b"l"

_GRACE_SECONDS: Final = 0.2
"""sudo passes SIGTERM on to its command, but cannot do so with the SIGKILL that follows."""


class StopCommand:
    """Runs the operator's command under a supervisor that can end all its processes.

    Entering starts the supervisor, so that the pause does not include that. Raises OSError.
    """

    def __init__(self, command: str) -> None:
        self.has_started = False
        self._command = command

    def __enter__(self) -> Self:
        self._socket, theirs = socket.socketpair()
        with theirs:
            arguments = [sys.executable, "-P", "-m", __name__, str(theirs.fileno()), self._command]
            self._supervisor = subprocess.Popen(arguments, pass_fds=[theirs.fileno()])
        self._receive()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def start(self) -> None:
        self.has_started = True
        self._socket.sendall(_START)

    def wait(self, seconds: float) -> int | None:
        """Returns the exit status, or None if the command still runs."""
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return self._receive() if poll.poll(seconds * 1000) else None

    def release(self) -> None:
        """Lets whatever the command has left in the background continue."""
        with contextlib.suppress(OSError):
            self._socket.sendall(_RELEASE)

    def end(self) -> None:
        """Ends all processes of the command and waits for that, unless they were released."""
        self._socket.close()
        self._supervisor.wait()

    def _receive(self) -> int:
        if not (message := self._socket.recv(1)):
            raise ChildProcessError("the supervisor of the command has ended")
        return message[0]


def _supervise(vardctl: socket.socket, command: str) -> None:
    for number in TERMINATING_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: None)  # The command would inherit SIG_IGN.
    vardctl.sendall(_READY)
    if vardctl.recv(1) != _START:
        return
    child = ChildProcess(["/bin/sh", "-c", command], os.environ)

    def report_exit() -> None:
        with contextlib.suppress(OSError):
            vardctl.sendall(bytes([child.wait(0)]))

    threading.Thread(target=report_exit, daemon=True).start()
    with contextlib.suppress(OSError):
        if vardctl.recv(1) == _RELEASE:
            return
    child.terminate(_GRACE_SECONDS)


if __name__ == "__main__":
    _supervise(socket.socket(fileno=int(sys.argv[1])), sys.argv[2])
