import asyncio

from vard_http.standby.spool import Spool


class Watch:
    has_response = True

    async def receive_bytes(self):
        return b"message"


def test_a_spool_that_was_not_started_passes_the_watch_on():
    spool = Spool(Watch(), None)
    assert spool.has_response
    assert asyncio.run(spool.receive()) == b"message"
