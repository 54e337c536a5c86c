"""A gRPC stream of keepalives: the order of responses, and flow control in both directions."""

from __future__ import annotations

import asyncio

import pytest

from tests.unit.v3.support import Client, FakeMember, NoFastPath, head, message, methods_of
from vard_http.net import http2_frames
from vard_http.net.http2_frames import DATA, DEFAULT_WINDOW_BYTES, END_STREAM, WINDOW_UPDATE, frame
from vard_http.v3.mvcc.errors import NO_LEADER
from vard_http.v3.pb.messages import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from vard_http.v3.pb.protobuf import decode
from vard_http.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http.v3.services.lease import MAX_RENEWALS_PER_STREAM


class Stream:
    """A client with one stream. `asked` has the questions that wait for the leader."""

    def __init__(self):
        member = FakeMember()
        server = GrpcServer(methods_of(member, relay=self), GrpcLimits(), NoFastPath(member))
        self.client = Client(member, server=server)
        self.client.send(head(1, "Lease/LeaseKeepAlive"))
        self.asked = []
        self.window = DEFAULT_WINDOW_BYTES
        self.sent = 0
        self.reset = None
        self.ended = False
        self._data = b""

    def ask(self, _question, done):
        self.asked.append(done)

    def answer_all(self):
        asked, self.asked = self.asked, []
        for done in asked:
            done(5)

    def send(self, up_to):
        """Send requests with rising ids, as far as the window allows."""
        while self.sent < up_to and self.window > 10:
            data = b""
            while self.sent < up_to and len(data) + 10 < min(self.window, 10_000):
                self.sent += 1
                data += message(LeaseKeepAliveRequest(ID=self.sent))
            self.window -= len(data)
            self.client.send(frame(DATA, 0, 1, data))

    async def receive(self):
        """Let the server work until it is idle, and take its frames."""
        for _ in range(100):
            await asyncio.sleep(0)
        written, self.client.wire.written = self.client.wire.written, b""
        at = 0
        while at < len(written):
            end = at + 9 + int.from_bytes(written[at : at + 3])
            kind, flags, payload = written[at + 3], written[at + 4], written[at + 9 : end]
            if int.from_bytes(written[at + 5 : at + 9]) == 1:
                if kind == DATA:
                    self._data += payload
                elif kind == WINDOW_UPDATE:
                    self.window += int.from_bytes(payload)
                elif kind == http2_frames.RST_STREAM:
                    self.reset = int.from_bytes(payload)
                self.ended |= kind == http2_frames.HEADERS and bool(flags & END_STREAM)
            at = end

    def open_windows(self):
        credit = (1 << 30).to_bytes(4)
        self.client.send(frame(WINDOW_UPDATE, 0, 0, credit), frame(WINDOW_UPDATE, 0, 1, credit))

    def answered(self):
        data, at, ids = self._data, 0, []
        while at < len(data):
            end = at + 5 + int.from_bytes(data[at + 1 : at + 5])
            ids.append(decode(LeaseKeepAliveResponse, data[at + 5 : end]).ID)
            at = end
        return ids


@pytest.fixture
async def stream():
    stream = Stream()
    yield stream
    stream.client.close()


async def test_responses_keep_the_order_of_requests_and_an_error_comes_last(stream):
    stream.send(4)
    await stream.receive()
    first, second, third, fourth = stream.asked
    fourth(5)
    third(NO_LEADER.error())
    second(5)
    await stream.receive()
    assert (stream.answered(), stream.ended) == ([], False)
    first(5)
    await stream.receive()
    assert (stream.answered(), stream.ended) == ([1, 2], True)


async def test_thousands_of_leases_on_one_stream_share_a_quorum_round(stream):
    stream.send(4000)
    await stream.receive()
    assert len(stream.asked) == 4000


async def test_no_renewal_starts_behind_one_that_failed(stream):
    stream.send(2)
    await stream.receive()
    stream.asked[1](NO_LEADER.error())
    stream.send(100)
    await stream.receive()
    assert len(stream.asked) == 2


async def test_renewals_wait_while_a_permission_is_in_doubt(stream):
    member, catching_up = stream.client.member, []
    member.store.auth.enabled, member.read = True, catching_up.append
    stream.send(100)
    await stream.receive()
    (caught_up,) = catching_up
    member.store.auth.enabled = False
    caught_up(None)
    await stream.receive()
    assert len(stream.asked) == 100


async def test_a_silent_leader_stops_the_client(stream):
    for _ in range(10):
        stream.send(50_000)
        await stream.receive()
    assert len(stream.asked) == MAX_RENEWALS_PER_STREAM
    assert stream.sent < 20_000


async def test_a_client_that_does_not_read_is_stopped_and_later_gets_everything(stream):
    total = 25_000
    for _ in range(60):
        stream.send(total)
        stream.answer_all()
        await stream.receive()
    assert stream.sent < total
    assert stream.client.grpc.http2.output.unsent < 256 << 10
    stream.open_windows()
    half_closed = False
    for _ in range(500):
        stream.send(total)
        if stream.sent == total and not half_closed:
            stream.client.send(frame(DATA, END_STREAM, 1, b""))
            half_closed = True
        stream.answer_all()
        await stream.receive()
    assert stream.ended
    assert stream.answered() == list(range(1, total + 1))


async def test_a_client_that_ignores_the_window_loses_the_stream(stream):
    stream.send(2 * MAX_RENEWALS_PER_STREAM)
    await stream.receive()
    stream.window = 1 << 20
    stream.send(20_000)
    await stream.receive()
    assert stream.reset == http2_frames.FLOW_CONTROL_ERROR
    assert not stream.client.grpc.calls
