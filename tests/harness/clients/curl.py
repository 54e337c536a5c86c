"""Runs curl, the tests' independent client for HTTP/2."""

import contextlib
import shutil
import subprocess

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS

needs_curl = pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")

_COMMAND = ("curl", "--silent", "--show-error", "--noproxy", "*", f"-m{TIMEOUT_SECONDS}")


def curl(*arguments):
    """Returns the HTTP version, the status and the body. Raises CalledProcessError."""
    command = [*_COMMAND, "--write-out", "\n%{http_version} %{http_code}", *arguments]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
    body, _, summary = output.rpartition(b"\n")
    version, status = summary.decode().split()
    return version, int(status), body


@contextlib.contextmanager
def streaming_curl(*arguments):
    """Yields the output of a request as a file, and ends the request after the block."""
    with subprocess.Popen(
        [*_COMMAND, "--no-buffer", *arguments], stdout=subprocess.PIPE
    ) as process:
        try:
            yield process.stdout
        finally:
            process.kill()
