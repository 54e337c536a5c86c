"""A pidfd signals its process and reports its exit, on every build of Python."""

import os
import select
import signal
import subprocess

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.commands.coordination.pidfd import pidfd_open, pidfd_send_signal


def test_a_process_is_signalled_through_its_pidfd():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        pidfd = pidfd_open(child.pid)
        exited = select.poll()
        exited.register(pidfd, select.POLLIN)
        assert not exited.poll(0)
        pidfd_send_signal(pidfd, signal.SIGTERM)
        assert exited.poll(TIMEOUT_SECONDS * 1000)
        assert child.wait() == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        pidfd_send_signal(pidfd, signal.SIGTERM)
    os.close(pidfd)
