"""Requests reports from embedded members, and builds values as Kubernetes does."""

import http.client
import json
from base64 import b64decode, b64encode
from contextlib import closing

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf.protobuf import varint
from vard_http.client import Client, v3
from vard_http.client.v3 import accounts


def b64(text):
    return b64encode(text if isinstance(text, bytes) else text.encode()).decode()


def unb64(text):
    return None if text is None else b64decode(text).decode()


def send(server, method, path, body=None, *, user=None, headers=None):
    """Returns the status and the body of a response. Every user's password is its name."""
    headers = dict(headers or {})
    if user:
        headers["Authorization"] = "Basic " + b64(f"{user}:{user}")
    with closing(http.client.HTTPConnection(server.address, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def report(server, name, *, user=None, **query):
    status, body = send(server, "POST", f"/vard/{name}", json.dumps(query), user=user)
    assert status == 200, body
    return json.loads(body)


def enable_v3_auth(server):
    """Enables v3 auth, with root and with ann, who may read and write below /ann/."""
    with v3.Client(server.endpoints) as client:
        for user, role in (("root", "root"), ("ann", "ann")):
            client.call(accounts.add_user(user, user))
            client.call(accounts.add_role(role))
            client.call(accounts.grant_role(user, role))
        permission = {"key": b64("/ann/"), "range_end": b64("/ann0"), "permType": "READWRITE"}
        send(server, "POST", "/v3/auth/role/grant", json.dumps({"name": "ann", "perm": permission}))
        client.call(accounts.enable_auth())


def enable_v2_auth(server):
    """Enables v2 auth, with root and with ann, who may do what guests may: everything."""
    for path, body in (
        ("users/root", {"user": "root", "password": "root"}),
        ("enable", {}),
        ("users/ann", {"user": "ann", "password": "ann", "roles": ["guest"]}),
    ):
        status, _ = send(server, "PUT", f"/v2/auth/{path}", json.dumps(body), user="root")
        assert status in (200, 201)


def v2_client(server, user=None):
    return Client(server.endpoints, username=user, password=user, timeout=TIMEOUT_SECONDS)


def v3_client(server, user=None):
    return v3.Client(server.endpoints, username=user, password=user, timeout=TIMEOUT_SECONDS)


def kubernetes_value(kind, namespace, name, spec=b""):
    def field(number, content):
        return varint(number << 3 | 2) + varint(len(content)) + content

    metadata = field(1, name.encode()) + field(2, b"") + field(3, namespace.encode())
    type_meta = field(1, b"v1") + field(2, kind.encode())
    return b"k8s\0" + field(1, type_meta) + field(2, field(1, metadata) + field(2, spec))
