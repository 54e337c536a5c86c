"""Checks that a rejected request is freed without waiting for the garbage collector."""

import asyncio
import gc
import sys

from tests.harness.in_process.v3_api import FakeMember
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._protobuf.messages import WatchCreateRequest
from vard_http._statemachine.mvcc.errors import USER_EMPTY


async def test_a_rejection_keeps_no_reference_to_its_request():
    member = FakeMember()
    member.store.auth.enabled = True
    key = bytes(1 << 20)
    references = sys.getrefcount(key)
    rejections = asyncio.Queue()
    gc.disable()
    try:
        call = LocalCall({}, "client")
        Authorizer(member).check(call, WatchCreateRequest(key=key), rejections.put_nowait)
        assert (await rejections.get()).status == USER_EMPTY
        assert sys.getrefcount(key) == references
    finally:
        gc.enable()
