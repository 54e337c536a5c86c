"""Small answers to several connections leave together."""

import asyncio

from vard_http.net.outbox import OUTBOX_RESPONSES, Outbox


async def test_a_client_who_is_alone_waits_for_nobody() -> None:
    outbox = Outbox()
    assert [outbox.defer(1, bytearray().extend, b"a") for _ in range(3)] == [False] * 3


async def test_answers_leave_in_order_when_it_is_full_and_the_rest_soon() -> None:
    outbox, answers = Outbox(), [b"%d" % number for number in range(OUTBOX_RESPONSES + 3)]
    written: list[bytes] = []
    outbox.defer(1, written.append, b"not taken")
    for connection, answer in enumerate(answers, 2):
        assert outbox.defer(connection, written.append, answer)
    assert written == answers[:OUTBOX_RESPONSES]
    await asyncio.sleep(0)
    assert written == answers
