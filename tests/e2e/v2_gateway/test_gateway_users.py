"""Checks that v3 users and roles govern v2 requests, in a gateway and with --v2-data."""

import json
from base64 import b64encode
from collections.abc import Iterator
from functools import partial

import bcrypt
import pytest

from tests.harness.clients import v3
from tests.harness.clients.http1 import Response
from tests.harness.servers.gateway import PREFIX, Gateway
from tests.harness.servers.processes import Server, start_server
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci

ROLES = {
    "app": ("READWRITE", f"{PREFIX}/app/", f"{PREFIX}/app0"),
    "one": ("READWRITE", f"{PREFIX}/one", ""),
    "writer": ("WRITE", f"{PREFIX}/one", ""),
    "guest": ("READ", f"{PREFIX}/public", ""),
    "gate": ("READWRITE", f"{PREFIX}/", f"{PREFIX}0"),
    "outside": ("READ", "", "/a"),
    "no/file": ("READ", f"{PREFIX}/one", ""),
}
USERS = {
    "root": ["root"],
    "ann": ["app"],
    "bob": ["one"],
    "eve": ["writer"],
    "pat": ["one"],
    "gate": ["gate", "guest"],
}
"""Maps users to their roles. Each password equals the user name, until a test changes pat's."""

Pair = tuple[Server, Server]
"""A Pair holds the server for v3 requests and the server for v2 requests."""


@pytest.fixture(scope="module", params=[pytest.param("gateway", marks=pytest.mark.etcd), "member"])
def servers(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pair]:
    if request.param == "member":
        with start_server("vard", [f"--v2-data=v3:{PREFIX}", "--bcrypt-cost=4"]) as member:
            _add_users_and_keys(member)
            yield member, member
        return
    password = tmp_path_factory.mktemp("gateway") / "password"
    password.write_text("gate\n")
    flags = ["--user=gate", f"--password-file={password}"]
    with (
        start_server("etcd", ["--bcrypt-cost=4"]) as etcd,
        Gateway([etcd.endpoint.client_url], flags) as gateway,
    ):
        gateway.start()
        assert send(gateway, "GET", "app/x").status == 404
        _add_users_and_keys(etcd)
        wait_until(lambda: send(gateway, "GET", "app/x").status == 401, "the gateway enforces auth")
        yield etcd, gateway


def _add_users_and_keys(server: Server) -> None:
    for role, (kind, key, end) in ROLES.items():
        v3.post_v3(server, "auth/role/add", name=role)
        perm = {"permType": kind, "key": v3.to_base64(key), "range_end": v3.to_base64(end)}
        v3.post_v3(server, "auth/role/grant", name=role, perm=perm)
    for user, roles in USERS.items():
        v3.post_v3(server, "auth/user/add", name=user, password=user)
        for role in roles:
            v3.post_v3(server, "auth/user/grant", user=user, role=role)
    for key in ("app/x", "one", "public", "other"):
        v3.put(server, f"{PREFIX}/{key}", "1")
    assert "error" not in v3.post_v3(server, "auth/enable")


def send(server: Server, method: str, key: str, user: str = "", password: str = "") -> Response:
    """Requests a key, or a path if `key` starts with "/". The password defaults to the user
    name."""
    headers = {}
    if user:
        credentials = b64encode(f"{user}:{password or user}".encode()).decode()
        headers["Authorization"] = f"Basic {credentials}"
    target = key if key.startswith("/") else f"/v2/keys/{key}"
    with server.connect() as connection:
        return connection.request(method, target, headers)


@pytest.mark.parametrize(
    ("user", "method", "key", "status"),
    [
        ("", "GET", "public", 200),
        ("", "GET", "app/x", 401),
        ("", "PUT", "public?value=2", 401),
        ("ann", "GET", "app/x", 200),
        ("ann", "GET", "app?recursive=true&quorum=true", 200),
        ("ann", "GET", "app/none", 404),
        ("ann", "GET", "other", 401),
        ("ann", "GET", "none", 401),
        ("ann", "GET", "", 401),
        ("ann", "GET", "?wait=true&recursive=true", 401),
        ("ann", "PUT", "app/new/y?value=2&ttl=100", 201),
        ("ann", "PUT", "app/x?value=2&prevValue=0", 412),
        ("ann", "PUT", "other?value=2&prevValue=0", 401),
        ("ann", "POST", "app/queue?value=2", 201),
        ("ann", "DELETE", "other", 401),
        ("ann", "DELETE", "?recursive=true", 401),
        ("bob", "PUT", "one?value=2", 200),
        ("bob", "PUT", "one/x?value=2", 401),
        ("bob", "PUT", "one?dir=true&ttl=1", 401),
        ("eve", "PUT", "one?value=2", 401),
        ("root", "PUT", "other?value=2", 200),
        ("unknown", "GET", "public", 401),
        ("root", "GET", "/v2/auth/users/ann", 200),
        ("ann", "GET", "/v2/auth/users", 401),
        ("root", "PUT", "/v2/auth/users/new", 403),
    ],
)
def test_v2_requests_follow_v3_permissions(
    servers: Pair, user: str, method: str, key: str, status: int
) -> None:
    response = send(servers[1], method, key, user)
    assert response.status == status, response


def test_a_user_may_create_and_delete_a_directory_with_a_ttl(servers: Pair) -> None:
    assert send(servers[1], "PUT", "app/d?dir=true&ttl=100", "ann").status == 201
    assert send(servers[1], "DELETE", "app/d?recursive=true", "ann").status == 200


def test_a_wrong_password_is_rejected_after_a_successful_login(servers: Pair) -> None:
    assert send(servers[1], "GET", "app/x", "ann").status == 200
    assert send(servers[1], "GET", "app/x", "ann", "wrong").status == 401


def test_users_and_roles_are_listed_in_v2_format(servers: Pair) -> None:
    roles = json.loads(send(servers[1], "GET", "/v2/auth/roles", "root").body)["roles"]
    read = {role["role"]: role["permissions"]["kv"]["read"] for role in roles}
    assert read == {
        "app": ["/app/*"], "outside": [], "gate": ["/*"], "guest": ["/public"], "one": ["/one"],
        "writer": [], "root": ["/*"],
    }  # fmt: skip
    assert json.loads(send(servers[1], "GET", "/v2/auth/enable").body) == {"enabled": True}


def test_changing_a_password_invalidates_the_old_one(servers: Pair) -> None:
    v3_server, v2_server = servers
    token = v3.log_in(v3_server, "root")
    assert send(v2_server, "GET", "one", "pat").status == 200
    v3.post_v3(v3_server, "auth/user/changepw", token=token, name="pat", password="new")
    assert send(v2_server, "GET", "one", "pat", "new").status == 200
    wait_until(
        lambda: send(v2_server, "GET", "one", "pat").status == 401, "the old password expires"
    )


@pytest.mark.parametrize("password", ["", "\0"])
def test_a_stored_empty_password_admits_nobody(servers: Pair, password: str) -> None:
    """etcd stores it for a user who is added without one. A member gets the hash from an import."""
    upstream, server = servers
    name = f"empty{len(password)}"
    as_root = partial(v3.post_v3, upstream, token=_root_token(upstream))
    imported = {"hashedPassword": bcrypt.hashpw(b"", bcrypt.gensalt(4)).decode()}
    assert "error" not in as_root(
        "auth/user/add", name=name, **imported if upstream is server else {}
    )
    assert "error" not in as_root("auth/user/grant", user=name, role="app")
    headers = {"Authorization": f"Basic {v3.to_base64(f'{name}:{password}')}"}
    with server.connect() as connection:
        assert connection.request("GET", "/v2/keys/app/x", headers).status == 401
    login = v3.post_v3(upstream, "auth/authenticate", name=name, password=password)
    assert ("token" in login) == (upstream is not server)
    assert "error" not in as_root("auth/user/delete", name=name)


def _root_token(server: Server) -> str:
    return str(v3.post_v3(server, "auth/authenticate", name="root", password="root")["token"])


@pytest.fixture(scope="module")
def member() -> Iterator[Server]:
    with start_server("vard", [f"--v2-data=v3:{PREFIX}", "--bcrypt-cost=4"]) as member:
        _add_users_and_keys(member)
        yield member


@pytest.mark.parametrize("user", ["", "root", "ann", "bob", "eve", "unknown"])
def test_the_ui_and_the_usage_show_the_keys_that_a_get_returns(member: Server, user: str) -> None:
    def shown(target: str) -> set[str]:
        response = send(member, "GET", target, user)
        nodes = json.loads(response.body)["nodes"] if response.status == 200 else ()
        below = (shown(f"/ui/tree{node['key']}") for node in nodes if node.get("dir"))
        return {node["key"] for node in nodes if not node.get("dir")}.union(*below)

    def counted(prefix: str) -> int:
        headers = {"Authorization": f"Basic {v3.to_base64(f'{user}:{user}')}"} if user else {}
        body = json.dumps({"prefix": v3.to_base64(prefix)}).encode()
        with member.connect() as connection:
            response = connection.request("POST", "/vard/v2-usage", headers, body)
        return int(json.loads(response.body)["root"]["keys"]) if response.status == 200 else 0

    # In the second layout, a permission for a key meets a directory, and one for a prefix a key.
    for keys in (("/app/x", "/one", "/public", "/other"), ("/app", "/one/x", "/public/x/y")):
        for name in ("app", "one", "public", "other"):
            send(member, "DELETE", f"{name}?recursive=true", "root")
        for key in keys:
            assert send(member, "PUT", f"{key[1:]}?value=secret", "root").status == 201
        readable = {key for key in keys if send(member, "GET", key[1:], user).status == 200}
        assert shown("/ui/tree/") == shown("/ui/search/?q=secret&values=true") == readable
        assert counted("/") == len(readable)
        for top in ("/app", "/one", "/public"):
            assert shown(f"/ui/tree{top}") == {key for key in readable if key.startswith(f"{top}/")}
            assert counted(top) == sum(key.startswith(top) for key in readable)
