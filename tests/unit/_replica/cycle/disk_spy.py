"""Records the writes of a replica, and holds them back on request."""

import threading
from collections.abc import Sequence

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._storage import Storage
from vard_http.raft import Entry, HardState


class DiskSpy:
    """Wraps a storage's `append`, so that tests can observe, block and fail writes.

    `appended` lists the number of entries of each call, and `threads` its thread. Each call waits
    for `gate`, and then raises `error` if that is set.
    """

    def __init__(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        self.appended: list[int] = []
        self.durable: set[int] = set()
        self.threads: list[int] = []
        self.gate = threading.Event()
        self.gate.set()
        self.error: Exception | None = None
        self._append = storage.append
        patch.setattr(storage, "append", self.append)

    def append(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        self.threads.append(threading.get_ident())
        assert self.gate.wait(TIMEOUT_SECONDS)
        if self.error is not None:
            raise self.error
        self._append(entries, hard_state)
        self.appended.append(len(entries))
        self.durable |= {entry.index for entry in entries}
