"""An HTTP/2 client that reads responses only as fast as a test wants."""

import asyncio

import h2.connection
import h2.events

from tests.harness.in_process.v3_api import (
    FakeTransport,
    headers,
    message,
    split_messages,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v3.rpc.grpc_connection import GrpcConnection
from vard_http._protobuf.protobuf import decode


class H2Client:
    """Speaks HTTP/2 through the h2 library, and receives data only when `read` is called."""

    def __init__(self, server, limiter):
        self.transport = FakeTransport()
        self.grpc = GrpcConnection(server, limiter)
        self.grpc.connection_made(self.transport)
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.bodies = {}
        self.statuses = {}

    def open(self, method, request, *, end=True):
        """Starts a call with one request, and returns its stream id."""
        stream = self.h2.get_next_available_stream_id()
        self.bodies[stream] = bytearray()
        self.h2.send_headers(stream, [(b":authority", b"localhost"), *headers(method)])
        self.send(stream, request, end=end)
        return stream

    def send(self, stream, request, *, end=False):
        self.h2.send_data(stream, message(request), end_stream=end)
        self.grpc.data_received(self.h2.data_to_send())

    def read(self):
        """Receives what the server has written, and reopens the flow control windows."""
        for event in self.h2.receive_data(self.transport.take()):
            if isinstance(event, h2.events.DataReceived):
                self.bodies[event.stream_id] += event.data
                self.h2.acknowledge_received_data(len(event.data), event.stream_id)
            elif isinstance(event, h2.events.TrailersReceived | h2.events.ResponseReceived):
                self.statuses[event.stream_id] = dict(event.headers).get(b"grpc-status")
        self.grpc.data_received(self.h2.data_to_send())

    def messages(self, stream, message_type):
        """Returns the complete messages that `stream` has received so far."""
        return [decode(message_type, data) for data in split_messages(self.bodies[stream])]


async def read_until(clients, done):
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not done():
            for client in clients:
                client.read()
            await asyncio.sleep(0)
