"""Runs a phase once for each of its file operations, and checks the files that each run leaves.

The calling process must have the shim preloaded. It forks for each run.
"""

import contextlib
import errno
import io
import itertools
import os
import shutil
import signal
import sqlite3
import sys
import traceback
from typing import NamedTuple

from tests.e2e.faults.file_operations.phases import Workspace
from tests.e2e.faults.shim import Calls, Policy
from tests.harness.in_process.stepped_member import SteppedMember
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._storage import StorageError


class Fault(NamedTuple):
    """Hits `count` calls in a row. A `power_cut` says which unsynced writes survive."""

    calls: Calls
    error: int = 0
    signal: int = 0
    count: int = 1
    power_cut: Policy | None = None


LASTING = sys.maxsize // 2

FAULTS = {
    "EIO": Fault(Calls.CHANGES, error=errno.EIO),
    "ENOSPC": Fault(Calls.CHANGES, error=errno.ENOSPC),
    "SIGINT": Fault(Calls.CHANGES, signal=signal.SIGINT),
    "SIGKILL": Fault(Calls.CHANGES, signal=signal.SIGKILL),
    "lasting-EIO": Fault(Calls.CHANGES, error=errno.EIO, count=LASTING),
    "lasting-ENOSPC": Fault(Calls.WRITES, error=errno.ENOSPC, count=LASTING),
    "passing-ENOSPC": Fault(Calls.WRITES, error=errno.ENOSPC, count=5),
    "read-EIO": Fault(Calls.READS, error=errno.EIO),
    "power-cut": Fault(Calls.CHANGES, power_cut=Policy.DROP_ALL),
    "power-cut-prefix": Fault(Calls.CHANGES, power_cut=Policy.KEEP_PREFIX),
    "power-cut-scattered": Fault(Calls.CHANGES, power_cut=Policy.KEEP_SCATTERED),
}


class Sweep:
    def __init__(self, shim, root, phase):
        self.runs = 0
        self._shim = shim
        self._phase = phase
        self._template = root.with_name("template")
        self._space = Workspace(root, start_faults=None)
        shutil.rmtree(root, ignore_errors=True)
        self._space.disk.mkdir(parents=True)
        with contextlib.redirect_stderr(io.StringIO()):
            phase.prepare(self._space)
        _replace(self._template, root)

    def violations(self, fault, first=1, stride=1):
        """Yields the number of each operation whose failure does harm, and a description."""
        for number in itertools.count(first, stride):
            status = self._run(fault, number)
            was_hit = self._shim.get("cuts") or self._shim.get("calls") >= number
            is_full_disk = (fault.calls, fault.error) == (Calls.WRITES, errno.ENOSPC)
            try:
                assert was_hit or status <= 0, "the phase fails without a fault"
                if is_full_disk and fault.count < LASTING and self._phase.outlives_full_disk:
                    assert not status, "a full disk stops the member"
                with contextlib.redirect_stderr(io.StringIO()):
                    self._check(status)
            except (AssertionError, StorageError, sqlite3.Error) as error:
                yield number, " ".join([*getattr(error, "__notes__", ()), str(error)])
            if not was_hit:
                return
            self.runs += 1

    def _run(self, fault, number):
        """Returns the exit status, or the negated signal."""
        shim = self._shim
        _replace(self._space.root, self._template)
        shim.set(calls=0, cuts=0, fail_error=fault.error, fail_signal=fault.signal)
        shim.set(fail_first=number, fail_last=number + fault.count - 1)

        def start_faults():
            # With the journal, a failed fsync also discards the writes that it should have synced.
            shim.set(journal=1)
            if fault.power_cut is None:
                shim.set(fail_calls=fault.calls)
            else:
                shim.arm(number, fault.power_cut, seed=number)

        self._space.start_faults = start_faults
        child = os.fork()
        if not child:
            self._run_in_child()
        _, status = os.waitpid(child, 0)
        shim.set(fail_calls=0, cut_after=0, journal=0)
        return os.waitstatus_to_exitcode(status)

    def _run_in_child(self):
        status = 1
        try:
            log = os.open(self._space.root / "log", os.O_WRONLY | os.O_CREAT)
            os.dup2(log, sys.stderr.fileno())
            signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.alarm(int(TIMEOUT_SECONDS))
            status = self._phase.run(self._space) or 0
        except StorageError, KeyboardInterrupt:
            pass  # The commands report both in one line.
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(status)

    def _check(self, status):
        space = self._space
        log = (space.root / "log").read_text()
        assert "Traceback" not in log, log
        assert status != -signal.SIGALRM, f"the process hangs: {log}"
        self._phase.finish(space, status)
        if (space.data / "vard.db-wal").exists():
            with self._copy("without the WAL:") as copy, contextlib.suppress(StorageError):
                (copy / "vard.db-wal").unlink()
                self._check_start(copy)
            with self._copy("after another program has read the file:") as copy:
                if _merge_with_sqlite(copy):
                    self._check_start(copy)
        self._check_start(space.data)

    @contextlib.contextmanager
    def _copy(self, note):
        copy = self._space.root / "variant"
        _replace(copy, self._space.data)
        try:
            yield copy
        except Exception as error:
            error.add_note(note)
            raise

    def _check_start(self, data_dir):
        with SteppedMember(data_dir) as member:
            lost = self._space.acknowledged() - member.intact_keys()
            assert not lost, f"acknowledged writes are lost: {sorted(lost)}"
            member.put(b"new")


def _merge_with_sqlite(data_dir):
    """Returns False if the file still has the mark of versions up to 0.7, which outlasts this."""
    with contextlib.closing(sqlite3.connect(data_dir / "vard.db")) as connection:
        return connection.execute("PRAGMA user_version").fetchall() == [(0,)]


def _replace(target, source):
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)
