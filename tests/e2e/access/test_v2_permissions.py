"""Checks that neither --v2-data nor the key history shows more than v2's permissions allow."""

import json
from base64 import b64decode, b64encode

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, put, value_of, write
from tests.harness.clients.vardctl import run
from tests.harness.servers.gateway import PREFIX, V2_DATA
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

ROOT = {"Authorization": "Basic " + b64encode(b"root:secret").decode()}
AS_ROOT = "--user=root:secret"


def send(server, method, target, body=None, headers=None):
    with server.connect() as connection:
        return connection.request(method, target, headers, body and json.dumps(body).encode())


def enable_v2_auth(server, guest_reads):
    root = {"user": "root", "password": "secret"}
    guest = {"role": "guest", "permissions": {"kv": {"read": guest_reads, "write": []}}}
    assert send(server, "PUT", "/v2/auth/users/root", root).status == 201
    assert send(server, "PUT", "/v2/auth/roles/guest", guest).status == 201
    assert send(server, "PUT", "/v2/auth/enable").status == 200


def restart(server, flag):
    server.extra_flags = (flag, "--bcrypt-cost=4")
    server.terminate()
    server.start()


@pytest.fixture
def moved():
    """A member that has got --v2-data while only v2's auth was enabled."""
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        v3.put(server, f"{PREFIX}/key", "1")
        enable_v2_auth(server, [])
        restart(server, V2_DATA)
        yield server


def test_only_root_is_served_until_v3_has_auth_too(moved):
    for target in ("/v2/keys/key", "/v2/keys/key?wait=true", "/ui/v2/keys/key", "/ui/tree/"):
        assert get(moved, target).status == 401
    with moved.connect() as connection:
        assert b"vardctl auth setup" in put(connection, "key", "2").body
    assert get(moved, "/vard/backup").status == 401
    assert send(moved, "GET", "/vard/backup", headers=ROOT).status == 200
    assert b'"value":"1"' in send(moved, "GET", "/v2/keys/key", headers=ROOT).body

    result = run(moved, AS_ROOT, "auth", "setup")
    assert result.status == 0, result.err
    assert get(moved, "/v2/keys/key").status == 401
    assert send(moved, "GET", "/v2/keys/key", headers=ROOT).status == 200


def test_disabling_v3s_auth_opens_nothing(moved):
    for command in (("setup",), ("disable", "--v3")):
        assert run(moved, AS_ROOT, "auth", *command).status == 0
    assert get(moved, "/v2/keys/key").status == 401


def test_v2_is_served_to_everybody_once_its_auth_is_disabled(moved):
    restart(moved, "--v2-data=own")
    result = run(moved, AS_ROOT, "auth", "disable", "--v2")
    assert result.status == 0, result.err
    restart(moved, V2_DATA)
    assert value_of(moved, "key") == "1"


def test_the_history_lists_hidden_keys_only_to_root():
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        keys = ("public/plain", "public/_SECRET", "public/a/_SECRET/b")
        for key in keys:
            then = write(server, key, "old" if key == keys[0] else "old SECRET")
        for key in keys:
            write(server, key, "new")
        enable_v2_auth(server, ["/public/*"])

        def reveals_secret(key, headers=None, **query):
            query = {"api": 2, "key": v3.to_base64(key), "below": True, **query}
            response = send(server, "POST", "/vard/history", query, headers)
            assert response.status == 200, response.body
            texts = []
            json.loads(response.body, object_hook=lambda fields: texts.extend(fields.items()))
            return any(
                b"SECRET" in b64decode(text or "")
                for name, text in texts
                if name in ("key", "value")
            )

        for query in (
            {"then": then},
            {"then": then, "partial": True, "hidden": True},
            {"then": then, "undo": True},
            {"summary": {}},
        ):
            assert not reveals_secret("/public/", **query)
            assert reveals_secret("/public/", ROOT, **query)
        assert not reveals_secret("/public/", whole=True)
        assert reveals_secret("/public/_SECRET", then=then), "its name is known"

        result = run(server, "undo", "--v2", "--dry-run", "-r", f"/public/@{then}")
        assert "/public/plain" in result.out
        assert "SECRET" not in result.out + result.err
        for prefix in ("/public/_", "/public/a/_"):
            assert f"{prefix}: left out, because only root may list hidden" in result.err
