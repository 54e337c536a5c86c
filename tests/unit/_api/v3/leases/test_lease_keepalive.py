"""The response order and flow control of the LeaseKeepAlive stream."""

import pytest

from tests.harness.in_process.v3_api import (
    Client,
    FakeMember,
    head,
    message,
    methods_of,
    run_loop,
    split_messages,
)
from vard_http._api.v3.leases.lease_keepalive import MAX_RENEWALS_PER_STREAM
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._listener import http2_frames
from vard_http._listener.http2 import STREAM_WINDOW_BYTES
from vard_http._listener.http2_frames import (
    DATA,
    DEFAULT_WINDOW_BYTES,
    END_STREAM,
    FRAME_HEADER,
    WINDOW_UPDATE,
    frame,
)
from vard_http._protobuf.messages import LeaseKeepAliveRequest, LeaseKeepAliveResponse
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.errors import NO_LEADER

MAX_REQUEST_BYTES = 10


class KeepAliveClient:
    """Opens one keepalive stream, and acts as its forwarder so that tests play the leader."""

    def __init__(self):
        member = FakeMember()
        server = GrpcServer(methods_of(member, forwarder=self), GrpcLimits())
        self.client = Client(member, server=server)
        self.client.send(head(1, "Lease/LeaseKeepAlive"))
        self.pending = []
        self.window = DEFAULT_WINDOW_BYTES
        self.sent = 0
        self.reset = None
        self.ended = False
        self._data = b""

    def submit(self, _query, done, _address, _is_withdrawn):
        """Implements the forwarder by holding back the callback."""
        self.pending.append(done)

    def renew_all(self):
        """Completes all pending renewals."""
        pending = self.pending
        self.pending = []
        for done in pending:
            done(5)

    def send(self, up_to):
        """Sends requests with increasing lease ids, as far as the flow control window allows."""
        while self.sent < up_to and self.window > MAX_REQUEST_BYTES:
            data = b""
            while self.sent < up_to and len(data) + MAX_REQUEST_BYTES < min(self.window, 10_000):
                self.sent += 1
                data += message(LeaseKeepAliveRequest(ID=self.sent))
            self.window -= len(data)
            self.client.send(frame(DATA, 0, 1, data))

    async def receive(self):
        """Lets the server run until it is idle, then processes its frames."""
        await run_loop(100)
        written = self.client.transport.take()
        position = 0
        while position < len(written):
            length_and_kind, flags, stream_id = FRAME_HEADER.unpack_from(written, position)
            length, kind = divmod(length_and_kind, 256)
            start = position + FRAME_HEADER.size
            position = start + length
            if stream_id == 1:
                self._handle_frame(kind, flags, written[start:position])

    def _handle_frame(self, kind, flags, payload):
        if kind == DATA:
            self._data += payload
        elif kind == WINDOW_UPDATE:
            self.window += int.from_bytes(payload)
        elif kind == http2_frames.RST_STREAM:
            self.reset = int.from_bytes(payload)
        elif kind == http2_frames.HEADERS and flags & END_STREAM:
            self.ended = True

    def open_windows(self):
        credit = (1 << 30).to_bytes(4)
        self.client.send(frame(WINDOW_UPDATE, 0, 0, credit), frame(WINDOW_UPDATE, 0, 1, credit))

    def renewed_ids(self):
        """Returns the lease ids of the responses received so far."""
        return [decode(LeaseKeepAliveResponse, data).ID for data in split_messages(self._data)]


@pytest.fixture
async def stream():
    stream = KeepAliveClient()
    yield stream
    stream.client.close()


async def test_responses_keep_the_order_of_requests_and_an_error_comes_last(stream):
    stream.send(4)
    await stream.receive()
    first, second, third, fourth = stream.pending
    fourth(5)
    third(NO_LEADER.error())
    second(5)
    await stream.receive()
    assert (stream.renewed_ids(), stream.ended) == ([], False)
    first(5)
    await stream.receive()
    assert (stream.renewed_ids(), stream.ended) == ([1, 2], True)


async def test_thousands_of_leases_on_one_stream_share_a_quorum_round(stream):
    stream.send(4000)
    await stream.receive()
    assert len(stream.pending) == 4000


async def test_no_renewal_starts_after_one_has_failed(stream):
    stream.send(2)
    await stream.receive()
    stream.pending[1](NO_LEADER.error())
    stream.send(100)
    await stream.receive()
    assert len(stream.pending) == 2


async def test_renewals_wait_while_authorization_is_pending(stream):
    member = stream.client.member
    catching_up = []
    member.store.auth.enabled = True
    member.read = catching_up.append
    stream.send(100)
    await stream.receive()
    (caught_up,) = catching_up
    member.store.auth.enabled = False
    caught_up(None)
    await stream.receive()
    assert len(stream.pending) == 100


async def test_a_silent_leader_causes_backpressure_on_the_client(stream):
    for _ in range(10):
        stream.send(50_000)
        await stream.receive()
    assert len(stream.pending) == MAX_RENEWALS_PER_STREAM
    assert stream.sent < 20_000


@pytest.mark.ci
async def test_a_client_that_does_not_read_is_stopped_and_later_gets_everything(stream):
    total = 25_000
    for _ in range(60):
        stream.send(total)
        stream.renew_all()
        await stream.receive()
    assert stream.sent < total
    assert stream.client.grpc.http2.output.unsent_bytes < 256 << 10
    stream.open_windows()
    half_closed = False
    for _ in range(500):
        stream.send(total)
        if stream.sent == total and not half_closed:
            stream.client.send(frame(DATA, END_STREAM, 1, b""))
            half_closed = True
        stream.renew_all()
        await stream.receive()
        if stream.ended:
            break
    assert stream.ended
    assert stream.renewed_ids() == list(range(1, total + 1))


async def test_a_client_that_ignores_the_window_loses_the_stream(stream):
    stream.send(2 * MAX_RENEWALS_PER_STREAM)
    await stream.receive()
    requests = message(LeaseKeepAliveRequest(ID=1)) * 1000
    for _ in range(STREAM_WINDOW_BYTES // len(requests) + 1):
        stream.client.send(frame(DATA, 0, 1, requests))
    await stream.receive()
    assert stream.reset == http2_frames.FLOW_CONTROL_ERROR
    assert not stream.client.grpc.calls
