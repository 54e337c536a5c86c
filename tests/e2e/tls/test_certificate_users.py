"""Checks that a client certificate has its user's permissions with each HTTP server."""

import json
from base64 import b64decode

import pytest

from tests.harness.clients import v3
from tests.harness.clients.curl import curl, needs_curl
from tests.harness.servers.secure import Authority, secure_server

pytestmark = [needs_curl, pytest.mark.ci]


@pytest.mark.parametrize("protocol", ["--http1.1", "--http2"])
def test_v2_data_and_reports_follow_the_certificate(tmp_path, protocol):
    authority = Authority(tmp_path)
    pairs = {name: authority.issue(name) for name in ("root", "u", "stranger")}
    with secure_server(
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
        "--v2-data=v3:/old",
        "--bcrypt-cost=4",
        "--warning-unary-request-duration=1ns",
    ) as server:

        def send(user, path, body, method="POST"):
            files = ("--cert", pairs[user].cert_file, "--key", pairs[user].key_file)
            url = f"https://127.0.0.1:{server.tls_port}{path}"
            options = (protocol, "--cacert", authority.ca_file, *files)
            _, status, text = curl(*options, "--request", method, "--data", body, url)
            return int(status), text

        def keys_in(user, name, field, body="{}"):
            rows = json.loads(send(user, f"/vard/{name}", body)[1])[field]
            return {b64decode(row["key"] or "") for row in rows}

        v3.add_users(server)
        permission = {"key": v3.to_base64("/old/own"), "permType": "READWRITE"}
        v3.post_v3(server, "auth/role/grant", name="r", perm=permission)
        v3.post_v3(server, "auth/enable")

        assert send("root", "/v2/keys/other", "value=secret", "PUT")[0] == 201
        assert send("u", "/v2/keys/own", "value=secret", "PUT")[0] == 201
        assert keys_in("u", "slow", "requests") == {b"/own"}
        assert keys_in("root", "slow", "requests") >= {b"/own", b"/other"}
        search = '{"text": "secret", "values": true}'
        assert keys_in("u", "search", "matches", search) == {b"/old/own"}
        assert keys_in("root", "search", "matches", search) == {b"/old/own", b"/old/other"}
        for user in ("u", "stranger"):
            assert send(user, "/v2/keys/other", "value=1", "PUT")[0] == 401
            assert send(user, "/vard/backup", "", "GET")[0] == 401
        for name in ("traffic", "slow", "watchers", "usage"):
            assert send("stranger", f"/vard/{name}", "{}")[0] == 401
        assert server.lines_with("slow request")
        assert not server.lines_with("=secret")
