"""Users of the v3 API on several members, and by their certificates."""

from __future__ import annotations

import http.client
from contextlib import closing
from functools import partial
from pathlib import Path

import bcrypt
import grpc
import pytest

from tests.cluster.secure import Authority, secure_server
from tests.harness.cluster import running_cluster
from tests.harness.v3 import ask, encoded, log_in, protect
from vard_http.v3.pb.messages import PutRequest
from vard_http.v3.pb.protobuf import encode

DENIED = "etcdserver: permission denied"


def test_what_one_member_was_told_of_users_all_go_by_at_once() -> None:
    with running_cluster("vard", 3) as cluster:
        first, second, third = cluster.servers
        protect(first)
        for number in range(10):
            token = log_in(second, "u")
            assert "error" not in ask(third, "kv/put", token=token, key=encoded("a"))
            root, key = log_in(first, "root"), encoded(f"a{number}")
            permission = {"key": key, "permType": "READWRITE"}
            ask(first, "auth/role/grant", token=root, name="r", perm=permission)
            assert "error" not in ask(third, "kv/range", token=token, key=key)
            ask(second, "auth/role/revoke", token=root, role="r", key=key)
            for server in cluster.servers:
                assert ask(server, "kv/put", token=token, key=key)["error"] == DENIED
                refused = ask(server, "kv/put", key=encoded("a"))
                assert refused["error"] == "etcdserver: user name is empty"
        third.restart()
        refused = ask(third, "kv/put", token=token, key=encoded("a"))
        assert refused["error"] == "etcdserver: invalid auth token"
        assert "error" not in ask(third, "kv/put", token=log_in(third, "u"), key=encoded("a"))


def test_a_certificate_names_its_user(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("server", "127.0.0.1")
    flags = [*authority.client_flags(pair), f"--trusted-ca-file={authority.ca_file}"]
    with secure_server(*flags, "--client-cert-auth") as server:
        protect(server)
        address = f"127.0.0.1:{server.tls_port}"
        put = encode(PutRequest(key=b"a"))
        for name, code in (("u", None), ("x", grpc.StatusCode.PERMISSION_DENIED)):
            shown = authority.issue(name)
            files = (authority.ca_file, shown.key_file, shown.cert_file)
            credentials = grpc.ssl_channel_credentials(*(Path(file).read_bytes() for file in files))
            with grpc.secure_channel(address, credentials) as channel:
                call = channel.unary_unary("/etcdserverpb.KV/Put")
                if code is None:
                    assert call(put, timeout=30)
                else:
                    with pytest.raises(grpc.RpcError) as refused:
                        call(put, timeout=30)
                    assert refused.value.code() == code
        connection = http.client.HTTPSConnection(address, context=authority.client(shown))
        connection.request("POST", "/v3/kv/range", "{}")
        answer = connection.getresponse()
        assert (answer.status, answer.read()[:10]) == (400, b"CommonName")
        connection.close()
        for name, status in (("root", 404), ("u", 401)):
            context = authority.client(authority.issue(name))
            with closing(http.client.HTTPSConnection(address, context=context)) as connection:
                connection.request("POST", "/ui/leader", '{"to": "abc"}', {"X-Vard-UI": "1"})
                assert connection.getresponse().status == status


def test_a_hashed_password_is_taken_or_refused_but_never_becomes_the_empty_one() -> None:
    hashed = bcrypt.hashpw(b"secret", bcrypt.gensalt(4)).decode()
    too_costly = hashed.replace("$04$", "$15$")
    with running_cluster("vard", 1) as cluster:
        (server,) = cluster.servers
        protect(server)
        root = log_in(server, "root")

        def passwords_of(name: str) -> list[str]:
            return [
                password
                for password in ("", "secret", "plain")
                if "token" in ask(server, "auth/authenticate", name=name, password=password)
            ]

        for path, name in (("auth/user/add", "new"), ("auth/user/changepw", "u")):
            change = partial(ask, server, path, token=root, name=name)
            assert change(hashedPassword="not base64")["code"] == 2
            for unusable in (encoded("no hash"), encoded(too_costly), too_costly):
                refused = change(hashedPassword=unusable)
                assert refused["code"] == 3
                assert "bcrypt" in refused["error"]
            assert passwords_of(name) == []
            assert "error" not in change(hashedPassword=encoded(hashed))
            assert passwords_of(name) == ["secret"]
        assert "error" not in change(hashedPassword=encoded(hashed), password="plain")
        assert passwords_of("u") == ["plain"]
        assert "error" not in change(hashedPassword=hashed)
        assert passwords_of("u") == ["secret"]
