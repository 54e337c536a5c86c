"""Checks that a download lets go of its source at once, however it ends.

That source keeps compacted rows and a replaced database file, and an idle member may never collect
garbage.
"""

import asyncio
import gc
import weakref
from contextlib import aclosing, suppress
from types import SimpleNamespace

import pytest

from vard_http._api.http.streaming import chunks_of


class Source:
    pass


class Replica:
    """Its storage is busy at every other look, if `waits`."""

    def __init__(self, waits):
        self.writer = self
        self._waits = waits
        self._is_busy = False

    @property
    def is_storage_busy(self):
        self._is_busy = self._waits and not self._is_busy
        return self._is_busy

    def when_free(self, callback):
        asyncio.get_running_loop().call_soon(lambda: callback(None))


def parts_of(source):
    yield b"part"
    raise LookupError


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize("fails", [False, True])
def test_the_source_of_a_download_is_freed_without_the_garbage_collector(fails, waits):
    async def download():
        source = Source()
        reference = weakref.ref(source)
        response = SimpleNamespace(parts=parts_of(source))
        del source
        with suppress(LookupError):
            service = SimpleNamespace(replica=Replica(waits))
            async with aclosing(chunks_of(service, response)) as chunks:
                async for _ in chunks:
                    if not fails:
                        break
        return reference()

    gc.disable()
    try:
        assert asyncio.run(download()) is None
    finally:
        gc.enable()
