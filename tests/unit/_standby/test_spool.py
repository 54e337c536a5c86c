import asyncio
from contextlib import aclosing
from unittest import mock

from vard_http._standby.spool import Spool


class Watch:
    has_response = True

    async def receive_bytes(self):
        return b"message"


def test_a_spool_that_was_not_started_passes_the_watch_on():
    spool = Spool(Watch(), None)
    assert spool.has_response
    assert asyncio.run(spool.receive()) == b"message"


async def test_messages_pass_through_the_file_in_order(tmp_path, monkeypatch):
    monkeypatch.setattr("vard_http._standby.scratch.require_space", lambda *_: None)
    messages = [b"%d" % number * 100_000 for number in range(30)] + [b"", None]
    has_ended = asyncio.Event()
    watch = mock.Mock(receive_bytes=mock.AsyncMock(side_effect=messages), cancel=has_ended.set)
    replica = mock.Mock(settings=mock.Mock(data_dir=tmp_path))
    async with aclosing(Spool(watch, replica)) as spool:
        spool.start()
        await has_ended.wait()
        assert [await spool.receive() for _ in messages] == messages
