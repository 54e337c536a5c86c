"""A Watch stream of the JSON gateway over a WebSocket, with the interface of a gRPC call."""

import asyncio
import json
from collections import deque
from contextlib import asynccontextmanager, closing

import msgspec
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, Request, TextMessage

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.oracle.plain import watch_response_from_json
from vard_http._dial.dialing import create_connection

_READ_BYTES = 1 << 16


@asynccontextmanager
async def watch_by_websocket(host, token):
    member = host.member
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    try:
        transport, _ = await create_connection(lambda: protocol, host.address, 2379, None)
    except OSError as error:
        raise Failed(repr(error)) from None
    with closing(transport):
        call = _WatchCall(reader, transport)
        await call.shake_hands(host.address, token)
        if host.member is not member:
            raise Failed("the member has restarted")
        yield call


class _WatchCall:
    def __init__(self, reader, transport):
        self._reader = reader
        self._transport = transport
        self._connection = WSConnection(ConnectionType.CLIENT)
        self._events = deque()

    async def shake_hands(self, address, token):
        protocols = ["Bearer", token] if token else []
        self._write(Request(address, "/v3/watch", subprotocols=protocols))
        if not isinstance(event := await self._next_event(), AcceptConnection):
            raise Failed(f"{event}")

    async def send(self, request):
        if self._transport.is_closing():
            raise Failed("the connection was lost")
        self._write(TextMessage(msgspec.json.encode(request).decode()))

    async def __aiter__(self):
        text = ""
        while isinstance(event := await self._next_event(), TextMessage):
            text += event.data
            if event.message_finished:
                if "result" not in (fields := json.loads(text)):
                    break
                yield watch_response_from_json(fields["result"])
                text = ""
        self._transport.close()
        raise Failed(f"the watch has ended with {text or event}")

    def _write(self, event):
        self._transport.write(self._connection.send(event))

    async def _next_event(self):
        while not self._events:
            try:
                data = await self._reader.read(_READ_BYTES)
            except OSError:
                data = b""
            if not data:
                self._transport.close()
                raise Failed("the connection was lost")
            self._connection.receive_data(data)
            self._events.extend(self._connection.events())
        return self._events.popleft()
