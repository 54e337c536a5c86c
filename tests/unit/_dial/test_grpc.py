"""The gRPC client against a scripted HTTP/2 server, without sockets and in virtual time."""

import asyncio
from contextlib import closing

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.settings import SettingCodes
from hyperframe.frame import GoAwayFrame

from vard_http._dial.grpc import CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.grpc.connection import Connection
from vard_http._dial.grpc.stream import PREFIX
from vard_http._protobuf.messages import PutRequest
from vard_http._protobuf.protobuf import encode

SETTINGS = ChannelSettings(request_seconds=5, window_bytes=1 << 16, max_message_bytes=2000)
MESSAGE = PutRequest(b"k", bytes(1000))
FRAMED = PREFIX.pack(False, len(encode(MESSAGE))) + encode(MESSAGE)
HEAD = [(":status", "200"), ("content-type", "application/grpc")]


class Server(asyncio.Transport):
    """Is the client's transport. The client's streams have the IDs 1, 3, 5 and so on."""

    def __init__(self):
        self.now = 0.0
        self.events = []
        self.closed = False
        self.http2 = H2Connection(H2Configuration(client_side=False))
        self.http2.initiate_connection()

    def connect(self):
        self.client = Connection(SETTINGS)
        self.client.connection_made(self)
        self.channel = Channel(self.client, "http", "server", SETTINGS)

    def set_write_buffer_limits(self, high):
        pass

    def write(self, data):
        self.events += self.http2.receive_data(data)

    def abort(self):
        self.closed = True

    def is_closing(self):
        return self.closed

    def count(self, kind):
        return sum(isinstance(event, kind) for event in self.events)

    async def settle(self, seconds=0):
        self.now += seconds
        for _ in range(20):
            if data := self.http2.data_to_send():
                self.client.data_received(data)
            await asyncio.sleep(0)

    async def start_call(self, request=MESSAGE):
        task = asyncio.create_task(self.channel.call("/S/M", request, PutRequest))
        await self.settle()
        return task

    async def respond(self, stream_id, body=FRAMED, status="0", head=HEAD):
        self.http2.send_headers(stream_id, head)
        self.http2.send_data(stream_id, body)
        self.http2.send_headers(stream_id, [("grpc-status", status)], end_stream=True)
        await self.settle()


@pytest.fixture
async def server(monkeypatch):
    server = Server()
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: server.now)
    server.connect()
    with closing(server.channel):
        await server.settle()
        yield server


def outcome(task):
    return task.exception().code, task.exception().sent


async def test_a_call_times_out_only_without_progress(server):
    call = await server.start_call(PutRequest(b"k", bytes(100_000)))
    for _ in range(10):
        server.http2.increment_flow_control_window(4000)
        server.http2.increment_flow_control_window(4000, 1)
        await server.settle(4)
    assert server.count(events.StreamEnded) == 1
    server.http2.send_headers(1, HEAD)
    for position in range(10):
        server.http2.send_data(1, FRAMED[position : position + 1])
        await server.settle(4)
    assert not call.done()
    await server.settle(6)
    assert outcome(call) == (Code.DEADLINE_EXCEEDED, True)
    assert server.count(events.StreamReset) == 1
    assert server.channel.is_open


async def test_an_unread_stream_holds_one_window_and_blocks_no_other(server):
    unread = server.channel.stream("/S/M", PutRequest)
    other = await server.start_call()
    server.http2.send_headers(1, HEAD)
    count = SETTINGS.window_bytes // len(FRAMED)
    for _ in range(count):
        server.http2.send_data(1, FRAMED)
    await server.respond(3)
    assert other.result() == MESSAGE
    assert server.http2.local_flow_control_window(1) < len(FRAMED)
    assert [await unread.receive() for _ in range(count)] == [MESSAGE] * count
    await server.settle()
    assert server.http2.local_flow_control_window(1) > SETTINGS.window_bytes // 2


async def test_a_sender_waits_for_a_full_socket(server):
    server.client.pause_writing()
    sending = asyncio.create_task(server.channel.stream("/S/M", PutRequest).send(MESSAGE))
    await server.settle()
    assert not sending.done()
    server.client.resume_writing()
    await sending
    assert server.count(events.DataReceived) == 1


async def test_calls_beyond_the_servers_limit_wait_their_turn(server):
    server.http2.update_settings({SettingCodes.MAX_CONCURRENT_STREAMS: 1})
    cancelled, refused, served = [await server.start_call() for _ in range(3)]
    assert server.count(events.RequestReceived) == 1
    cancelled.cancel()
    await server.settle()
    server.http2.reset_stream(3, ErrorCodes.REFUSED_STREAM)
    await server.settle()
    await server.respond(5)
    assert outcome(refused) == (Code.UNAVAILABLE, False)
    assert served.result() == MESSAGE


async def test_a_stopping_server_completes_the_calls_that_it_has_seen(server):
    seen, unseen = [await server.start_call() for _ in range(2)]
    server.client.data_received(GoAwayFrame(last_stream_id=1).serialize())
    late = await server.start_call()
    await server.respond(1)
    assert seen.result() == MESSAGE
    assert outcome(unseen) == outcome(late) == (Code.UNAVAILABLE, False)
    assert server.closed


async def test_responses_come_before_the_failure_that_followed_them(server):
    call = server.channel.stream("/S/M", PutRequest)
    call.finish_sending()
    await server.settle()
    assert server.count(events.StreamEnded) == 1
    await server.respond(1, status="11")
    assert await call.receive() == MESSAGE
    with pytest.raises(CallFailed, match="status 11"):
        await call.receive()
    assert call.metadata["grpc-status"] == "11"


async def test_the_server_is_pinged_only_during_calls(server):
    async with server.channel.stream("/S/M", PutRequest):
        for _ in range(4):
            await server.settle(30)
    pings = server.count(events.PingReceived)
    for _ in range(4):
        await server.settle(30)
    assert 0 < pings == server.count(events.PingReceived)
    assert server.channel.is_open


INVALID = {
    "exactly one": {"body": b""},
    "one response": {"body": 2 * FRAMED},
    "within a message": {"body": FRAMED[:-1]},
    "compressed": {"body": PREFIX.pack(True, 0)},
    "larger than max": {"body": PREFIX.pack(False, 2001)},
    "invalid response": {"body": PREFIX.pack(False, 2) + encode(MESSAGE)[:2]},
    "no gRPC status": {"status": "fine"},
    "HTTP status 502": {"head": [(":status", "502")], "body": b"<html>"},
}


@pytest.mark.parametrize("text", INVALID)
async def test_an_invalid_response_fails_only_its_call(server, text):
    failing, other = [await server.start_call() for _ in range(2)]
    await server.respond(1, **INVALID[text])
    await server.respond(3)
    with pytest.raises(CallFailed, match=text):
        failing.result()
    assert other.result() == MESSAGE


@pytest.mark.parametrize("metadata", [{"token": "a\nb"}, {":path": "/"}, {"te": "x"}])
async def test_invalid_metadata_is_not_sent(server, metadata):
    with pytest.raises(CallFailed, match="invalid metadata"):
        server.channel.stream("/S/M", PutRequest, metadata=metadata)
