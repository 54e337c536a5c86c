"""A refused request is freed at once, without waiting for the garbage collector."""

from __future__ import annotations

import asyncio
import gc
import sys

from tests.unit.v3.support import FakeMember
from vard_http.v3.mvcc.errors import USER_EMPTY
from vard_http.v3.pb.messages import WatchCreateRequest
from vard_http.v3.rpc.calls import LocalCall
from vard_http.v3.services.authorizer import Authorizer


async def test_a_refusal_does_not_keep_its_request() -> None:
    member = FakeMember()
    member.store.auth.enabled = True
    key = bytes(1 << 20)
    references = sys.getrefcount(key)
    refusals = asyncio.Queue()
    gc.disable()
    try:
        Authorizer(member).check(
            LocalCall({}, "client"), WatchCreateRequest(key=key), refusals.put_nowait
        )
        assert (await refusals.get()).status == USER_EMPTY
        assert sys.getrefcount(key) == references
    finally:
        gc.enable()
