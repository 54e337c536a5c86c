"""Checks that no test of this folder leaves a thread, a socket or a file behind.

So no test may use a server that outlives it: that closes its end of a connection later.
"""

import asyncio
import gc
import os
import tempfile
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from vard_http.client.runtime.sync import wait_for


def open_files():
    """Returns the targets of the descriptors that are sockets or files of a server."""
    targets = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.add(os.readlink(descriptor))
    return {target for target in targets if target.startswith("socket:") or "vard" in target}


@pytest.fixture(autouse=True)
def nothing_is_left_behind(tmp_path_factory, monkeypatch):
    directory = tmp_path_factory.mktemp("temporary")
    monkeypatch.setattr(tempfile, "tempdir", str(directory))
    wait_for(asyncio.sleep(0))  # This starts the event loop that all blocking clients share.
    threads = set(threading.enumerate())
    files = open_files()
    gc.disable()  # A collection would close what the server has leaked.
    try:
        yield
        left = {thread.name for thread in set(threading.enumerate()) - threads}
        assert left == set()
        assert open_files() - files == set()
        assert list(directory.iterdir()) == []
    finally:
        gc.enable()
