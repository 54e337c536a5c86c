import asyncio
from contextlib import nullcontext

import pytest

from vard_http._dial.grpc import CallFailed, Code
from vard_http._protobuf import messages as pb
from vard_http._standby import governor
from vard_http._standby.errors import Postponed
from vard_http._standby.progress import Progress


class Member:
    """Stands in for a connection and its source."""

    url = "http://member"

    def __init__(self, *, is_link_full=False):
        self.source = self
        self._is_link_full = is_link_full
        self._read_arrives = asyncio.Event()

    def connect(self, _):
        return nullcontext(self)

    async def status(self):
        return pb.StatusResponse(header=pb.ResponseHeader(member_id=1))

    async def alarm_bytes(self):
        return 1 << 30

    async def header(self):
        await self._read_arrives.wait()

    async def echo(self):
        if self._is_link_full:
            self._read_arrives.set()


def test_snapshots_that_break_off_become_rare(monkeypatch):
    progress = Progress(lambda: 0, 0)
    monkeypatch.setattr(governor, "now", lambda: progress.next_snapshot_at)
    starts = []

    async def receive():
        starts.append(governor.now())
        raise CallFailed(Code.UNAVAILABLE, "connection reset")

    async def run():
        subject = governor.Governor(progress, lambda: False)
        for _ in range(12):
            with pytest.raises(Postponed, match="broke off"):
                await subject.take_snapshot(Member(), receive)

    asyncio.run(run())
    assert starts == [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 1023, 1623]


@pytest.mark.parametrize("is_link_full", [False, True])
def test_a_full_link_is_no_stall(is_link_full, monkeypatch):
    monkeypatch.setattr(governor, "STALL_SECONDS", 0)
    subject = governor.Governor(Progress(lambda: 0, 0), lambda: False)
    assert asyncio.run(subject.is_stalled(Member(is_link_full=is_link_full))) != is_link_full
