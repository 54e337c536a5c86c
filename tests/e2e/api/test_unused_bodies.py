"""A v2 write whose body etcd would ignore leaves the key alone, however the body arrives."""

import pytest

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

JSON = {"Content-Type": "application/json"}


@pytest.mark.parametrize("http_server", ["builtin", "aiohttp"])
def test_a_body_that_would_be_lost_gets_status_400(http_server):
    with start_server("vard", [f"--http-server={http_server}"]) as server:

        def send(method, query="", headers=None, body=None):
            with server.connect() as connection:
                connection.send(request_bytes(method, f"/v2/keys/k{query}", headers or {}, body))
                return connection.read(method)

        assert send("PUT", "?value=old", JSON, b"{}").status == 201
        for headers, body in (
            (JSON, b"1"),
            (JSON, b'"%b"' % (b"x" * 100_000)),
            ({"Content-Type": FORM}, b'{"value": "new"}'),
            ({**JSON, "Transfer-Encoding": "chunked"}, b"2\r\n{}\r\n0\r\n\r\n"),
        ):
            response = send("PUT", "", headers, body)
            assert response.status == 400
            assert b"not a form" in response.body
        assert send("DELETE", "", {"Content-Type": FORM}, b"prevValue=other").status == 412
        for headers, body in (
            (JSON, b'{"prevValue": "other"}'),
            ({"Content-Type": FORM}, b'{"prevIndex": 1}'),
            ({"Content-Type": "multipart/form-data; boundary=b"}, b'--b\r\nname="prevValue"'),
            ({}, b"prevValue=other"),
        ):
            for query in ("", "?prevIndex=0", "?prevValue=old"):
                response = send("DELETE", query, headers, body)
                assert response.status == 400
                assert b"not a form" in response.body
        assert b'"value":"old"' in send("GET").body
        assert send("PUT", "", JSON, b"").status == 200
