"""Small answers to several connections leave together."""

import asyncio

from vard_http.net.limits import OUTBOX, Outbox


async def test_a_client_who_is_alone_waits_for_nobody() -> None:
    outbox = Outbox()
    assert [outbox.takes(1, bytearray().extend, b"a") for _ in range(3)] == [False] * 3


async def test_answers_leave_in_order_when_it_is_full_and_the_rest_soon() -> None:
    outbox, answers = Outbox(), [b"%d" % number for number in range(OUTBOX + 3)]
    written: list[bytes] = []
    outbox.takes(1, written.append, b"not taken")
    for connection, answer in enumerate(answers, 2):
        assert outbox.takes(connection, written.append, answer)
    assert written == answers[:OUTBOX]
    await asyncio.sleep(0)
    assert written == answers
