"""Builds the responses of a v3 watch, for tests that drive the client without a server."""

import json

from tests.harness.in_process.client_steps import make_response
from vard_http.client.model import Response
from vard_http.client.transport.exchange import Open
from vard_http.client.v3.messages import to_base64


def watch_response(**result: object) -> Open:
    return Open(Response(200, {}, json.dumps({"result": result}).encode() + b"\n"), waited=0)


def event(revision: int) -> Open:
    kv = {"key": to_base64(b"k"), "mod_revision": str(revision)}
    return watch_response(header={"revision": str(revision)}, events=[{"kv": kv}])


def revision_response(revision: int) -> Response:
    return make_response(200, {"header": {"revision": str(revision)}})
