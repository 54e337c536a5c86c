"""Starts `python -m MODULE` by forking a process that has already imported the server.

Importing the server takes a second of CPU time, which is most of a member's start, and the tests
start over a thousand members. A forked member is a real process with its own arguments,
environment, limits and session; it only skips the imports.

`multiprocessing` has a fork server too, but only one per process, and all its children share one
hash seed. Members must not: a result that depends on the order of a set would go unnoticed.
"""

import contextlib
import functools
import gc
import importlib
import io
import itertools
import os
import runpy
import select
import signal
import subprocess
import sys
import threading
from multiprocessing.connection import Connection, Pipe

import coverage

from loadtest.processes import die_with
from tests.harness.paths import ROOT
from tests.harness.thread_switches import apply_switch_interval
from vard_http._vardctl.commands.coordination.pidfd import pidfd_open

COMMAND = [sys.executable, "-m"]
"""A fork server can run the command lines that begin with these words."""

HASH_SEEDS = 3
"""This many fork servers are used in rotation, so three members have three hash seeds."""

LAZY_IMPORTS = (
    "aiohttp",
    "encodings.idna",
    "prometheus_client",
    "vard_http._server.own_backups",
    "vard_http.client.operations",
)
"""A member imports these on first use. Importing them in advance saves that time in every child."""

SAVE_COVERAGE_SECONDS = 5

_rotation = itertools.cycle(range(HASH_SEEDS))


class ForkServer:
    """A child process that forks members and waits for them on request.

    It exits when its connection closes, and the kernel then kills its members.
    """

    def __init__(self):
        self._lock = threading.Lock()
        self._connection, remote = Pipe()
        with remote:
            self._process = subprocess.Popen(
                [sys.executable, "-m", __name__, str(remote.fileno())],
                stdin=subprocess.DEVNULL,
                cwd=ROOT,
                pass_fds=[remote.fileno()],
                start_new_session=True,
            )

    def call(self, *request):
        """Sends one request to `_serve` and returns its response."""
        with self._lock:
            self._connection.send(request)
            return self._connection.recv()


@functools.cache
def _fork_servers():
    return [ForkServer() for _ in range(HASH_SEEDS)]


class ForkedProcess:
    """A forked member, with the part of Popen's interface that tests use."""

    def __init__(self, arguments, log_path, limits):
        self.args = [*COMMAND, *arguments]
        self.returncode = None
        self._lock = threading.Lock()
        self._server = _fork_servers()[next(_rotation)]
        log_path.touch()
        self.pid = self._server.call("fork", arguments, dict(os.environ), log_path, dict(limits))

    def poll(self):
        """Returns the exit status, or None while the process runs."""
        with self._lock:
            if self.returncode is None:
                self.returncode = self._server.call("poll", self.pid)
            return self.returncode

    def wait(self, timeout):
        """Waits for the process to exit and returns its status. Raises TimeoutExpired."""
        with self._lock:
            if self.returncode is not None:
                return self.returncode
            # Only `poll` reaps the process, so the pid cannot belong to another one yet.
            pidfd = pidfd_open(self.pid)
        try:
            exited = select.poll()
            exited.register(pidfd, select.POLLIN)
            exited.poll(timeout * 1000)
        finally:
            os.close(pidfd)
        if self.poll() is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.returncode

    def send_signal(self, number):
        """Sends a signal, unless the process has been reaped."""
        with self._lock:
            if self.returncode is None:
                os.kill(self.pid, number)

    def save_coverage(self):
        """Has the process save its coverage data and exit, if coverage is being measured."""
        if coverage.Coverage.current() is not None:
            self.send_signal(signal.SIGUSR2)
            # A paused or hung member cannot; its data is lost.
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.wait(SAVE_COVERAGE_SECONDS)

    def wait_until_stopped(self):
        """Waits until SIGSTOP has stopped every thread of the process."""
        self._server.call("wait until stopped", self.pid)


def _serve(connection):
    """Handles requests. It returns only in a forked child, with its module and arguments."""
    server_pid = os.getpid()
    while True:
        try:
            request = connection.recv()
        except EOFError, ConnectionResetError:
            sys.exit()
        match request:
            case ("fork", arguments, environment, log_path, limits):
                pid = os.fork()
                if pid == 0:
                    connection.close()
                    _set_up_child(environment, log_path)
                    die_with(server_pid, limits)()
                    return arguments
                connection.send(pid)
            case ("poll", pid):
                reaped, status = os.waitpid(pid, os.WNOHANG)
                connection.send(os.waitstatus_to_exitcode(status) if reaped else None)
            case ("wait until stopped", pid):
                # An exit ends the wait too; WNOWAIT leaves its status for "poll".
                os.waitid(os.P_PID, pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
                connection.send(None)


def _set_up_child(environment, log_path):
    os.setsid()
    os.environ.clear()
    os.environ.update(environment)
    apply_switch_interval()
    log = os.open(log_path, os.O_WRONLY | os.O_APPEND)
    os.dup2(log, sys.stdout.fileno())
    os.dup2(log, sys.stderr.fileno())
    os.close(log)
    if coverage.Coverage.current() is not None:
        signal.signal(signal.SIGUSR2, _save_coverage_and_exit)


def _save_coverage_and_exit(_number, _frame):
    measurement = coverage.Coverage.current()
    measurement.stop()
    measurement.save()
    os._exit(0)


def _import_server():
    """Imports what a member needs, through the real entry point."""
    sys.argv[1:] = ["--version"]
    with contextlib.redirect_stdout(io.StringIO()), contextlib.suppress(SystemExit):
        runpy.run_module("vard_http", run_name="__main__")
    for module in LAZY_IMPORTS:
        importlib.import_module(module)
    # No peer knows a port that a test has just leased, so a first start need not wait for a call.
    importlib.import_module("vard_http._rejoin.repair").BRIEF_QUIET_SECONDS = 0
    # Otherwise each child's first collection would copy every page that holds an object.
    gc.freeze()


def _main():
    connection = Connection(int(sys.argv[1]))
    signal.signal(signal.SIGINT, signal.default_int_handler)
    _import_server()
    module, *arguments = _serve(connection)
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _main()
