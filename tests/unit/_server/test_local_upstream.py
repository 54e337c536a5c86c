"""A member's own watch delivers every change once and in order, however far its reader lags."""

from contextlib import aclosing
from types import SimpleNamespace

import pytest

from tests.harness.in_process.v3_api import FakeMember, Services
from vard_http._api.v2_gateway.protocol import WatchCompacted
from vard_http._api.v3.rpc.calls import LocalCall, Streaming
from vard_http._api.v3.rpc.local_stream import MAX_UNREAD_BYTES, LocalStream
from vard_http._protobuf import messages as pb
from vard_http._server.local_upstream import LocalUpstream


class Member(FakeMember):
    def watch(self, after):
        method = Streaming(Services(self).watch.watch)

        def watch_as_root(request):
            return LocalStream(method, pb.WatchRequest(create_request=request), ())

        upstream = LocalUpstream(lambda: SimpleNamespace(watch_as_root=watch_as_root))
        return aclosing(upstream.watch(b"/p", after, lambda: None))

    async def write(self, *requests):
        propose = Services(self).executor.propose
        for request in requests:
            await LocalCall({}, "").run(propose, request)


async def test_a_lagging_reader_gets_all_changes_including_a_large_revision():
    member = Member()
    keys = [b"/%04d" % number for number in range(1500)]
    value = bytes(MAX_UNREAD_BYTES // 500)
    seen = []
    async with member.watch(after=1) as updates:
        assert not (await anext(updates)).changes
        await member.write(*(pb.PutRequest(key=b"/p" + key, value=value) for key in keys))
        await member.write(pb.PutRequest(key=b"/other"))
        assert member.hub.unsynced_count == 1
        assert member.hub.pending_revisions > 0
        await member.write(pb.DeleteRangeRequest(key=b"/p/", range_end=b"/p0"))
        while len(seen) < 2 * len(keys):
            update = await anext(updates)
            for revision, changes in update.changes.items():
                seen += [(revision, kv.key, kv.value, deleted) for kv, deleted in changes]

    puts = [(revision, key, value, False) for revision, key in enumerate(keys, 2)]
    assert seen == puts + [(1503, key, b"", True) for key in keys]
    assert update.is_large
    assert len(member.hub) == 0


async def test_a_watch_of_compacted_revisions_says_so():
    member = Member()
    await member.write(*[pb.PutRequest(key=b"/p/a")] * 3, pb.CompactionRequest(revision=4))
    async with member.watch(after=1) as updates:
        assert not (await anext(updates)).changes
        with pytest.raises(WatchCompacted):
            await anext(updates)
