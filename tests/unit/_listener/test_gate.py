"""A gate answers probes, and gives the server every other connection unchanged."""

import asyncio
import random
from contextlib import closing

import pytest
from h2.connection import H2Connection
from h2.events import DataReceived

from vard_http._api.http.probes import answer_while_starting
from vard_http._listener.gate import Gate


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.data_received = transport.write


@pytest.fixture
async def port():
    """Yields a gate, and a function that sends bytes to it and returns a task for the response."""
    gate = Gate(answer_while_starting, 20)
    server = await asyncio.get_running_loop().create_server(gate.make_protocol, "127.0.0.1", 0)

    async def send(data):
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        for part in (data[:2], data[2:30], data[30:]):
            writer.write(part)
            await asyncio.sleep(0)
        writer.write_eof()
        response = asyncio.create_task(reader.read())
        response.add_done_callback(lambda _: writer.close())
        return response

    with closing(server), closing(gate):
        yield gate, send


def http1(target):
    return f"GET {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode()


def http2(client, target):
    client.initiate_connection()
    fields = [(":method", "GET"), (":path", target), (":scheme", "http"), (":authority", "a")]
    client.send_headers(1, fields, end_stream=True)
    return client.data_to_send()


@pytest.mark.parametrize(
    ("target", "status"),
    [("/livez", 200), ("/health?serializable=true", 200), ("/readyz", 503), ("/health", 503)],
)
async def test_a_starting_member_is_live_but_not_ready(port, target, status):
    _, send = port
    head, body = (await (await send(http1(target)))).split(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 %d " % status)
    client = H2Connection()
    events = client.receive_data(await (await send(http2(client, target))))
    assert [event.data for event in events if isinstance(event, DataReceived)] == [body]


async def test_other_clients_wait_and_lose_no_byte(port):
    gate, send = port
    rng = random.Random(1)
    starts = (b"x", b"PRI ", http1("/v2/keys"), http2(H2Connection(), "/version"))
    requests = [start + rng.randbytes(size) for start in starts for size in (0, 50, 500_000)]
    responses = [await send(request) for request in requests]
    await (await send(http1("/livez")))
    assert not any(response.done() for response in responses)
    gate.open(Echo)
    assert await asyncio.gather(*responses) == requests
