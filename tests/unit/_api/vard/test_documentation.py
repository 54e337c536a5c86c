"""Tests that execute the examples in docs/internals/vard-protocol.md."""

import re

import pytest

from tests.harness.in_process.v2_store import NOW
from tests.harness.paths import DOCS
from vard_http._api.vard.codec import encode_response, parse_client_id, parse_request
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.vard_sessions import ClientRequest, Operation

PAGE = (DOCS / "internals/vard-protocol.md").read_text()
FRAMES = re.findall(r"^    (client|server)  ((?:[0-9a-f]{2} ){4}) (.*)$", PAGE, re.MULTILINE)
ROWS = re.findall(r"^\| `(1 [A-Z]{3} .*?)` \| .* \| `(.*?)` \| `(.*?)` \|$", PAGE, re.MULTILINE)


def execute(machine: ServerMachine, text: str) -> bytes:
    """Applies a request to `machine` and returns the response frame."""
    request = parse_request(text.encode())
    operation: Operation = request.operation
    client = b"c" * 16
    command = ClientRequest(
        NOW, client, request.number, operation, request.key, request.value, request.expected
    )
    machine.apply(1, command)
    last = machine.clients.last(client)
    assert last is not None
    return encode_response(last.number, last.output)


def test_the_example_session_matches_the_server() -> None:
    (_, length, client), *exchange = FRAMES
    assert int.from_bytes(bytes.fromhex(length), "little") == len(client)
    assert parse_client_id(client.encode())
    machine = ServerMachine()
    assert len(exchange) == 4
    for (_, request_length, request_text), (_, response_length, response_text) in zip(
        exchange[::2], exchange[1::2], strict=True
    ):
        assert bytes.fromhex(request_length) == len(request_text).to_bytes(4, "little")
        assert bytes.fromhex(response_length) + response_text.encode() == execute(
            machine, request_text
        )


@pytest.mark.parametrize(("request_text", "with_x", "with_none"), ROWS)
def test_the_request_table_matches_the_server(
    request_text: str, with_x: str, with_none: str
) -> None:
    machine = ServerMachine()
    machine.store.set(b"/1/k", b"x", now=NOW)
    # The first four bytes of a frame are its length.
    assert execute(machine, request_text)[4:].decode() == with_x
    assert execute(ServerMachine(), request_text)[4:].decode() == with_none


def test_the_request_table_covers_all_operations() -> None:
    assert [request_text.split()[1] for request_text, *_ in ROWS] == [
        "GET",
        "PUT",
        "DEL",
        "CAS",
        "CAS",
        "CAD",
    ]
