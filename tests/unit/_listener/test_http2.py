"""Tests the HTTP/2 server against the h2 package, and against clients that break the rules."""

import functools
import random
from collections.abc import Callable

import h2.config
import h2.connection
import h2.events
import h2.settings
import hpack
import pytest

from tests.harness.tiers import first_in_smoke
from vard_http._config import load
from vard_http._listener import http2, http2_frames
from vard_http._listener.http2 import (
    PREFACE,
    Connection,
    DataReceived,
    Http2Error,
    RequestReceived,
    StreamEnded,
)
from vard_http._listener.http2_frames import (
    ACK,
    COMPRESSION_ERROR,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    ENHANCE_YOUR_CALM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_ERROR,
    GOAWAY,
    HEADERS,
    PING,
    PRIORITY,
    PROTOCOL_ERROR,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
)

HEAD = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "b"), ("x", "y")]
BLOCK = b"\x83\x86\x04\x02/a\x41\x01b"  # POST http://b/a in HPACK.
REQUEST = frame(HEADERS, END_HEADERS, 1, BLOCK)


def h2_client(window: int = 65_535) -> h2.connection.H2Connection:
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
    client.local_settings = h2.settings.Settings(
        client=True, initial_values={h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window}
    )
    client.initiate_connection()
    return client


class Echo:
    """Responds to every request with the request's own body."""

    def __init__(self) -> None:
        self.http2 = Connection()
        self._bodies: dict[int, bytearray] = {}

    def receive(self, data: bytes) -> bytes:
        for event in self.http2.receive(data):
            if isinstance(event, RequestReceived):
                self._bodies[event.stream.id] = bytearray(event.body or b"")
            elif isinstance(event, DataReceived):
                self._bodies[event.stream.id] += event.data
            if isinstance(event, StreamEnded) or (
                isinstance(event, RequestReceived) and event.body is not None
            ):
                output = self.http2.output
                output.send_headers(event.stream, (b":status", b"200"), (b"x", b"y"))
                output.send_data(event.stream, bytes(self._bodies.pop(event.stream.id)))
                output.send_headers(event.stream, (b"grpc-status", b"0"), last=True)
        return self.http2.output.take()


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_bodies_of_any_size_pass_through_windows_of_any_size(seed: int) -> None:
    rng = random.Random(seed)
    client = h2_client(rng.choice((100, 65_535, 1 << 20)))
    server = Echo()
    bodies = {}
    for number in range(1, 2 * rng.randint(1, 8), 2):
        client.send_headers(number, HEAD)
        bodies[number] = rng.randbytes(rng.choice((0, 1, 5000, 16_384, 16_385, 70_000)))
    unsent = dict(bodies)
    responses = dict.fromkeys(bodies, b"")
    ended = set()
    for _ in range(100_000):
        for number, body in list(unsent.items()):
            sendable = min(client.local_flow_control_window(number), client.max_outbound_frame_size)
            client.send_data(number, body[:sendable], end_stream=sendable >= len(body))
            unsent[number] = body[sendable:]
            if sendable >= len(body):
                del unsent[number]
        sent = client.data_to_send()
        cut = rng.randint(0, len(sent))
        received = server.receive(sent[:cut]) + server.receive(sent[cut:])
        for event in client.receive_data(received):
            if isinstance(event, h2.events.DataReceived):
                responses[event.stream_id] += event.data
                client.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            elif isinstance(event, h2.events.StreamEnded):
                ended.add(event.stream_id)
        if len(ended) == len(bodies):
            break
    assert responses == bodies
    assert not server.http2.output.streams
    assert not server.http2.output.unsent_bytes


PROTOCOL_VIOLATIONS = {
    "no preface": (b"GET / HTTP/1.1\r\n\r\n", PROTOCOL_ERROR),
    "a large frame": (PREFACE + b"\x00\x40\x01" + bytes(6), FRAME_SIZE_ERROR),
    "data on an idle stream": (PREFACE + frame(DATA, 0, 1, b"x"), PROTOCOL_ERROR),
    "data on stream 0": (PREFACE + REQUEST + frame(DATA, 0, 0, b"x"), PROTOCOL_ERROR),
    "an even stream": (PREFACE + frame(HEADERS, END_HEADERS, 2, BLOCK), PROTOCOL_ERROR),
    "a push": (PREFACE + frame(PUSH_PROMISE, 0, 1, b""), PROTOCOL_ERROR),
    "a reset of an idle stream": (PREFACE + frame(RST_STREAM, 0, 1, bytes(4)), PROTOCOL_ERROR),
    "a short reset": (PREFACE + REQUEST + frame(RST_STREAM, 0, 1, b""), FRAME_SIZE_ERROR),
    "a short ping": (PREFACE + frame(PING, 0, 0, b"x"), FRAME_SIZE_ERROR),
    "odd settings": (PREFACE + frame(SETTINGS, 0, 0, b"x"), FRAME_SIZE_ERROR),
    "a window update of 0": (PREFACE + frame(WINDOW_UPDATE, 0, 0, bytes(4)), PROTOCOL_ERROR),
    "ENABLE_PUSH other than 0 or 1": (
        PREFACE + frame(SETTINGS, 0, 0, b"\0\x02\0\0\0\x02"),
        PROTOCOL_ERROR,
    ),
    "MAX_FRAME_SIZE below the minimum": (
        PREFACE + frame(SETTINGS, 0, 0, b"\0\x05\0\0\x3f\xff"),
        PROTOCOL_ERROR,
    ),
    "PRIORITY on stream 0": (PREFACE + frame(PRIORITY, 0, 0, bytes(5)), PROTOCOL_ERROR),
    "a short priority": (PREFACE + frame(PRIORITY, 0, 1, bytes(4)), PROTOCOL_ERROR),
    "GOAWAY on a stream": (PREFACE + frame(GOAWAY, 0, 1, bytes(8)), PROTOCOL_ERROR),
    "a window that is too large": (
        PREFACE + frame(WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"),
        FLOW_CONTROL_ERROR,
    ),
    "an interrupted block": (
        PREFACE + frame(HEADERS, 0, 1, BLOCK) + frame(PING, 0, 0, bytes(8)),
        PROTOCOL_ERROR,
    ),
    "CONTINUATION without HEADERS": (PREFACE + frame(CONTINUATION, 4, 1, b""), PROTOCOL_ERROR),
    "an index beyond the table": (
        PREFACE + frame(HEADERS, END_HEADERS, 1, b"\xff\x7f"),
        COMPRESSION_ERROR,
    ),
}


def goaway(output: bytes) -> int:
    """Returns the error code of the last GOAWAY frame in `output`."""
    at = output.rindex(bytes((GOAWAY, 0, 0, 0, 0, 0)))
    return int.from_bytes(output[at + 10 : at + 14], "big")


@pytest.mark.parametrize("violation", PROTOCOL_VIOLATIONS)
def test_a_protocol_violation_ends_the_connection_with_its_error_code(violation: str) -> None:
    data, code = PROTOCOL_VIOLATIONS[violation]
    connection = Connection()
    with pytest.raises(Http2Error):
        connection.receive(data)
    assert goaway(connection.output.take()) == code


def resets(number: int) -> bytes:
    """Returns the frames that open a stream and reset it."""
    stream = 2 * number + 1
    return frame(HEADERS, END_HEADERS, stream, BLOCK) + frame(RST_STREAM, 0, stream, bytes(4))


def initial_window(size: int) -> bytes:
    """Returns the frame that sets the initial window size."""
    setting = http2_frames.INITIAL_WINDOW_SIZE.to_bytes(2) + size.to_bytes(4)
    return frame(SETTINGS, 0, 0, setting)


ATTACKS: dict[str, tuple[bytes, Callable[[int], bytes], int]] = {
    "rapid reset": (b"", resets, ENHANCE_YOUR_CALM),
    "CONTINUATION flood": (
        frame(HEADERS, 0, 1, b""),
        lambda _: frame(CONTINUATION, 0, 1, b""),
        ENHANCE_YOUR_CALM,
    ),
    "settings flood": (
        b"".join(frame(HEADERS, END_HEADERS, stream, BLOCK) for stream in range(1, 200, 2)),
        initial_window,
        ENHANCE_YOUR_CALM,
    ),
}


@pytest.mark.parametrize("attack", ATTACKS)
def test_a_flood_ends_the_connection(attack: str) -> None:
    begin, more, code = ATTACKS[attack]
    connection = Connection()
    connection.receive(PREFACE + begin)
    flood = b"".join(map(more, range(2000)))
    with pytest.raises(Http2Error):
        connection.receive(flood)
    assert goaway(connection.output.take()) == code


def test_streams_beyond_the_limit_get_refused_stream() -> None:
    connection = Connection(max_streams=3)
    blocks = b"".join(frame(HEADERS, END_HEADERS, number, BLOCK) for number in (1, 3, 5, 7, 9))
    assert len(connection.receive(PREFACE + blocks)) == 3
    assert connection.output.take().count(frame(RST_STREAM, 0, 7, b"\0\0\0\x07")) == 1


def test_data_after_end_stream_resets_the_stream() -> None:
    connection = Connection()
    data = frame(DATA, END_STREAM, 1, b"x")
    *_, last = connection.receive(PREFACE + REQUEST + data + data)
    assert isinstance(last, http2.StreamReset)


@pytest.mark.parametrize(
    "fields",
    [
        [(b":path", b"/"), (b":path", b"/")],
        [(b"a", b""), (b":path", b"/")],
        [(b":path", b"/"), (b":status", b"200")],
        [(b":path", b"/"), (b"Upper", b"")],
        [(b":path", b"/"), (b"connection", b"close")],
        [(b":path", b"/"), (b"", b"")],
    ],
)
def test_malformed_heads_are_rejected(fields: list[tuple[bytes, bytes]]) -> None:
    assert http2_frames.read_head(fields) is None


def test_requests_that_differ_only_in_the_varying_field_share_a_head() -> None:
    rng = random.Random(1)
    encoder = hpack.Encoder()
    connection = Connection(((), ()), b"timeout", functools.cache(http2_frames.read_head))
    connection.receive(PREFACE)
    heads = set()
    for stream in range(1, 999, 2):
        timeout = b"%d" % rng.randrange(1 << 40)
        block = encoder.encode([*HEAD, (b"timeout", timeout), (b"token", b"secret")])
        (event,) = connection.receive(frame(HEADERS, END_HEADERS, stream, block))
        assert isinstance(event, RequestReceived)
        assert event.varying_value == timeout
        heads.add(event.head)
    (head,) = heads
    assert head.fields == [(b"x", b"y"), (b"timeout", b""), (b"token", b"secret")]


@pytest.mark.parametrize(("fields", "cached"), [(10, True), (500, False)])
def test_a_short_block_that_expands_to_many_fields_is_not_cached(fields: int, cached: bool) -> None:
    read = functools.cache(http2_frames.read_head)
    heads = http2_frames.HeadCache(http2.MAX_HEADER_BLOCK_BYTES, b"", read)
    head, _ = heads[b"\x83\x84" + b"\x90" * fields]  # POST /, then one byte for each field
    assert head is not None
    assert len(head.fields) == fields
    assert len(heads) == read.cache_info().currsize == cached


def test_settings_and_pings_are_acknowledged() -> None:
    connection = Connection()
    connection.output.take()
    connection.receive(PREFACE + frame(SETTINGS, 0, 0, b"") + frame(PING, 0, 0, b"12345678"))
    acknowledgements = frame(SETTINGS, ACK, 0, b"") + frame(PING, ACK, 0, b"12345678")
    assert connection.output.take() == acknowledgements


def test_a_client_may_change_the_initial_window_any_number_of_times() -> None:
    connection = Connection()
    (request,) = connection.receive(PREFACE + REQUEST)
    for _ in range(60):
        connection.receive(b"".join(map(initial_window, range(1000))))
    assert request.stream.window == 999


def test_a_client_may_send_the_largest_request_without_waiting_for_a_window_update() -> None:
    client = h2_client()
    client.receive_data(Echo().receive(client.data_to_send()))
    client.send_headers(1, HEAD)
    assert client.local_flow_control_window(1) > load([], {}).max_request_bytes


def test_the_window_shrinks_to_the_default_while_memory_is_short() -> None:
    client = h2_client()
    server = Connection()
    client.send_headers(1, HEAD)

    def window_after_sending(frames: int) -> int:
        for _ in range(frames):
            client.send_data(1, bytes(http2_frames.MAX_FRAME_BYTES))
            server.receive(client.data_to_send())
            client.receive_data(server.output.take())
        return client.outbound_flow_control_window

    server.narrow_window = True
    assert window_after_sending(300) <= http2_frames.DEFAULT_WINDOW_BYTES
    server.narrow_window = False
    assert window_after_sending(1) == http2.CONNECTION_WINDOW_BYTES


def test_random_frames_raise_nothing_but_http2_error() -> None:
    rng = random.Random(7)
    for _ in range(3000):
        connection = Connection()
        data = PREFACE
        for _ in range(rng.randint(1, 6)):
            kind = rng.randint(0, 10)
            flags = rng.choice((0, 1, 4, 5, 8, 0x2D, 0xFF))
            payload = rng.choice((BLOCK, bytes(4), bytes(8), rng.randbytes(12), b""))
            data += frame(kind, flags, rng.choice((0, 1, 1, 3, 5)), payload)
        try:
            for event in connection.receive(data):
                if isinstance(event, StreamEnded):
                    connection.output.send_headers(event.stream, (b":status", b"200"), last=True)
        except Http2Error:
            assert connection.output.take()


def test_resets_that_the_client_provokes_count_towards_its_limit() -> None:
    connection = Connection()
    connection.receive(PREFACE)
    too_wide = frame(WINDOW_UPDATE, 0, 1, b"\x7f\xff\xff\xff")
    data = b"".join(
        frame(HEADERS, END_HEADERS, number, BLOCK)
        + too_wide[:5]
        + number.to_bytes(4, "big")
        + too_wide[9:]
        for number in range(1, 2 * http2.MAX_RESETS + 5, 2)
    )
    with pytest.raises(Http2Error, match="too many resets"):
        connection.receive(data)


def test_a_larger_initial_window_is_acknowledged_before_it_is_used() -> None:
    connection = Connection()
    window = (1 << 20).to_bytes(4)
    connection.receive(PREFACE + frame(WINDOW_UPDATE, 0, 0, window))
    (opened, _) = connection.receive(frame(HEADERS, END_HEADERS | END_STREAM, 1, BLOCK))
    connection.output.send_data(opened.stream, bytes(100_000))
    connection.output.take()
    setting = http2_frames.INITIAL_WINDOW_SIZE.to_bytes(2) + window
    connection.receive(frame(http2_frames.SETTINGS, 0, 0, setting))
    assert not opened.stream.unsent_bytes
    assert connection.output.frames[0] == frame(http2_frames.SETTINGS, http2_frames.ACK, 0, b"")


def test_a_response_read_in_small_steps_is_not_copied_each_time() -> None:
    connection = Connection()
    connection.receive(PREFACE)
    (opened, _) = connection.receive(frame(HEADERS, END_HEADERS | END_STREAM, 1, BLOCK))
    size = 1 << 20
    body = bytes(size)
    connection.output.send_data(opened.stream, body)
    credit = (1).to_bytes(4, "big")
    for _ in range(2000):
        connection.receive(frame(WINDOW_UPDATE, 0, 0, credit) + frame(WINDOW_UPDATE, 0, 1, credit))
        connection.output.take()
    (queued,) = opened.stream.queue
    assert queued.data.obj is body  # The rest is still a view of the original bytes.
    assert size - 70_000 < connection.output.unsent_bytes < size
