"""v3 auth across members, with client certificates and with hashed passwords."""

import http.client
from contextlib import closing
from functools import partial
from pathlib import Path

import bcrypt
import grpc
import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.v3 import enable_auth, log_in, post_v3, to_base64
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf.messages import PutRequest
from vard_http._protobuf.protobuf import encode

pytestmark = pytest.mark.ci

DENIED = "etcdserver: permission denied"


@pytest.mark.smoke
def test_auth_changes_take_effect_on_all_members_immediately() -> None:
    with stable_cluster("--bcrypt-cost=4") as cluster:
        first, second, third = leader_first(cluster)
        enable_auth(first)
        for number in range(10):
            token = log_in(second, "u")
            assert "error" not in post_v3(third, "kv/put", token=token, key=to_base64("a"))
            root = log_in(first, "root")
            key = to_base64(f"a{number}")
            permission = {"key": key, "permType": "READWRITE"}
            post_v3(first, "auth/role/grant", token=root, name="r", perm=permission)
            assert "error" not in post_v3(third, "kv/range", token=token, key=key)
            post_v3(second, "auth/role/revoke", token=root, role="r", key=key)
            for server in cluster.servers:
                assert post_v3(server, "kv/put", token=token, key=key)["error"] == DENIED
                rejected = post_v3(server, "kv/put", key=to_base64("a"))
                assert rejected["error"] == "etcdserver: user name is empty"
        third.restart()
        rejected = post_v3(third, "kv/put", token=token, key=to_base64("a"))
        assert rejected["error"] == "etcdserver: invalid auth token"
        assert "error" not in post_v3(third, "kv/put", token=log_in(third, "u"), key=to_base64("a"))


def test_a_certificate_names_its_user(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("server", "127.0.0.1")
    flags = [*authority.client_flags(pair), f"--trusted-ca-file={authority.ca_file}"]
    with secure_server(*flags, "--client-cert-auth") as server:
        enable_auth(server)
        address = f"127.0.0.1:{server.tls_port}"
        put = encode(PutRequest(key=b"a"))
        for name, code in (("u", None), ("x", grpc.StatusCode.PERMISSION_DENIED)):
            certificate = authority.issue(name)
            files = (authority.ca_file, certificate.key_file, certificate.cert_file)
            with open_channel(address, tls_files=files) as channel:
                call = channel.unary_unary("/etcdserverpb.KV/Put")
                if code is None:
                    assert call(put, timeout=TIMEOUT_SECONDS)
                else:
                    with pytest.raises(grpc.RpcError) as rejected:
                        call(put, timeout=TIMEOUT_SECONDS)
                    assert rejected.value.code() == code
        connection = http.client.HTTPSConnection(address, context=authority.client(certificate))
        connection.request("POST", "/v3/kv/range", "{}")
        response = connection.getresponse()
        assert (response.status, response.read()[:10]) == (400, b"CommonName")
        connection.close()
        for name, status in (("root", 404), ("u", 401)):
            context = authority.client(authority.issue(name))
            with closing(http.client.HTTPSConnection(address, context=context)) as connection:
                connection.request("POST", "/ui/leader", '{"to": "abc"}', {"X-Vard-UI": "1"})
                assert connection.getresponse().status == status


def test_a_hashed_password_is_accepted_or_rejected_but_never_treated_as_empty() -> None:
    hashed = bcrypt.hashpw(b"secret", bcrypt.gensalt(4)).decode()
    too_costly = hashed.replace("$04$", "$15$")
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        enable_auth(server)
        root = log_in(server, "root")

        def passwords_of(name: str) -> list[str]:
            return [
                password
                for password in ("", "secret", "plain")
                if "token" in post_v3(server, "auth/authenticate", name=name, password=password)
            ]

        for path, name in (("auth/user/add", "new"), ("auth/user/changepw", "u")):
            change = partial(post_v3, server, path, token=root, name=name)
            assert change(hashedPassword="not base64")["code"] == 2
            for unusable in (to_base64("no hash"), to_base64(too_costly), too_costly):
                rejected = change(hashedPassword=unusable)
                assert rejected["code"] == 3
                assert "bcrypt" in rejected["error"]
            assert passwords_of(name) == []
            assert "error" not in change(hashedPassword=to_base64(hashed))
            assert passwords_of(name) == ["secret"]
        assert "error" not in change(hashedPassword=to_base64(hashed), password="plain")
        assert passwords_of("u") == ["plain"]
        assert "error" not in change(hashedPassword=hashed)
        assert passwords_of("u") == ["secret"]
