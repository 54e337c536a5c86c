"""Tests that small responses to different connections are written together."""

import asyncio

from vard_http._listener.outbox import OUTBOX_RESPONSES, Outbox


async def test_a_single_clients_responses_are_not_deferred() -> None:
    outbox = Outbox()
    assert [outbox.defer(1, bytearray().extend, b"a") for _ in range(3)] == [False] * 3


async def test_responses_are_written_in_order_when_full_or_in_the_next_iteration() -> None:
    outbox = Outbox()
    responses = [b"%d" % number for number in range(OUTBOX_RESPONSES + 3)]
    written: list[bytes] = []
    outbox.defer(1, written.append, b"not taken")
    for connection, response in enumerate(responses, 2):
        assert outbox.defer(connection, written.append, response)
    assert written == responses[:OUTBOX_RESPONSES]
    await asyncio.sleep(0)
    assert written == responses
