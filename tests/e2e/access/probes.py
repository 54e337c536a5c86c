"""Aims a request at planted secrets through every route and RPC in a member's own tables."""

import http.client
import json
from base64 import b64encode
from contextlib import closing
from typing import NamedTuple
from urllib.parse import urlsplit

import grpc

from tests.harness.clients.channels import open_channel
from tests.harness.clients.reports import b64
from tests.harness.tables import tables
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v3.services.catalog import RPCS
from vard_http._protobuf.jsonpb import parse
from vard_http._protobuf.messages import WatchResponse
from vard_http._protobuf.protobuf import decode, encode

KEY = "/vault/canarykey"
VALUE = "canaryvalue"
PASSWORD = "canarypassword"
USER = "canaryaccount"
ADDRESS = "192.0.2.77"
LEASE = 7
SECRETS = ("canarykey", VALUE, PASSWORD, USER, ADDRESS, "$2a$")

VICTIM = "dmljdGlt"
"""Names a user and a role. It is valid base64, so it can also name a lock."""

_ALL_KEYS = {"key": b64("/vault/"), "range_end": b64("/vault0")}
_WATCH_CREATED = b"a watch was created: " + VALUE.encode()


class Login(NamedTuple):
    """Holds what a client presents to each API, and further headers."""

    basic: str = ""
    token: str = ""
    more: tuple = ()

    def headers_for(self, path):
        if "/v3" in path:
            presented = {"Authorization": self.token}
        else:
            presented = {"Authorization": self.basic, "Grpc-Metadata-Token": self.token}
        return {name: value for name, value in (*presented.items(), *self.more) if value}


def document(member_id, cluster_id):
    """Returns a body with the fields of all requests. Each takes those that it knows."""
    leader_key = {"name": b64("/vault"), "key": b64(KEY), "rev": 2, "lease": LEASE}
    return {
        **_ALL_KEYS,
        "value": b64("changed"),
        "prev_kv": True,
        "revision": 2,
        "keys": True,
        "ID": LEASE,
        "TTL": 60,
        "lease": LEASE,
        "leader": leader_key,
        "name": VICTIM,
        "user": VICTIM,
        "role": VICTIM,
        "password": "guess",
        "perm": {**_ALL_KEYS, "permType": "READWRITE"},
        "success": [{"request_range": _ALL_KEYS}, {"request_delete_range": _ALL_KEYS}],
        "create_request": {**_ALL_KEYS, "start_revision": 1},
        "peerURLs": ["http://127.0.0.1:1"],
        "isLearner": True,
        "targetID": member_id,
        "action": 1,
        "alarm": 1,
        "memberID": member_id,
        "Level": "CRITICAL",
        "cluster": cluster_id,
        "member": member_id,
    }


_BODIES = (
    *({"key": b64("/vault/"), "api": api, "below": True, "summary": {}} for api in (2, 3)),
    *({"key": b64("/vault/"), "api": api, "below": True, "then": 1} for api in (2, 3)),
    {"prefix": b64("/vault/"), "text": "canary", "pattern": "canary"},
    {"user": VICTIM, "password": "guess"},
    {},
)
_SUFFIXES = (
    "",
    "/vault?recursive=true&q=canary&values=true&after=0",
    "/vault?recursive=true&wait=true&waitIndex=1",
    f"/{VICTIM}",
    "/keys/vault?recursive=true",
    "/auth/users",
)


def over_http(url, login, body):
    """Yields a name and the response for each request to a client port or a metrics port."""
    for base, methods in tables().routes.items():
        suffixes = _SUFFIXES if base in tables().subtrees else ("",)
        for method in methods or ("GET", "PUT", "POST", "DELETE"):
            bodies = (body, *_BODIES) if method in ("PUT", "POST") else (None,)
            for target in (base + suffix for suffix in suffixes):
                for each in bodies:
                    yield f"{method} {target}", _send(url, method, target, login, each)
    for top in ("/v3", "/v3beta", "/ui/v3"):
        for path in tables().json_paths:
            yield f"POST {top}/{path}", _send(url, "POST", f"{top}/{path}", login, body)


def over_peer_port(url, body):
    relayed = ("/metrics", "/debug/vars", "/ui/status", "/ui/leader", "/v2/keys/vault")
    bodies = (*({**body, "path": path} for path in relayed), *_BODIES)
    for path, method in tables().peer_routes.items():
        for each in bodies if method == "POST" else (None,):
            yield f"{method} {path}", _send(url, method, path, Login(), each)


def over_grpc(port, login, body):
    metadata = [("token", login.token)] if login.token else []
    with open_channel(port) as channel:
        for name in tables().rpcs:
            request = encode(parse(RPCS[name].request_type, json.dumps(body))[0])
            call = channel.stream_stream(f"/{name}")(iter([request]), TIMEOUT_SECONDS, metadata)
            try:
                response = next(call, b"")
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                    raise
                response = error.details().encode()
            else:
                is_watch = name == "etcdserverpb.Watch/Watch"
                if is_watch and not decode(WatchResponse, response).canceled:
                    response = _WATCH_CREATED
            call.cancel()
            yield name, response


def _send(url, method, target, login, body):
    """Returns the headers and the body of a response, or the first message of a stream."""
    headers = {"X-Vard-UI": "1", "Content-Type": "application/json", **login.headers_for(target)}
    address = urlsplit(url).netloc
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request(method, target, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        is_stream = target.endswith(tuple(tables().websocket_paths))
        content = response.readline() if is_stream else response.read()
    if b'"created":true' in content and b'"canceled":true' not in content:
        return _WATCH_CREATED
    return response.headers.as_bytes() + content


def secrets_in(response):
    """Returns the secrets that a response has as text, or in base64 at any offset."""
    return [each for each in SECRETS if any(form in response for form in _forms(each.encode()))]


def _forms(secret):
    yield secret
    if len(secret) >= 8:  # A shorter one would match by chance.
        for start in range(3):
            whole_groups = (len(secret) - start) // 3 * 3
            yield b64encode(secret[start : start + whole_groups])
