"""Tests that vard_http and etcd accept each other's JWTs, and reject the same options."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from tests.harness.clients.v3 import enable_auth, log_in, post_v3, to_base64
from tests.harness.servers.processes import Server, start_server
from vard_http._api.v3.backend.tokens import make_tokens
from vard_http._config import ConfigError, load

pytestmark = [pytest.mark.etcd, pytest.mark.ci]


def write_keys(folder: Path, method: str) -> list[str]:
    """Writes key files and returns their options. HMAC accepts any bytes, so it gets an RSA key."""
    private: Any = ec.generate_private_key(ec.SECP384R1())
    if method[0] != "E":
        private = rsa.generate_private_key(65537, 2048)
    form = serialization.PrivateFormat.PKCS8
    pem = serialization.Encoding.PEM
    (folder / "key").write_bytes(private.private_bytes(pem, form, serialization.NoEncryption()))
    info = serialization.PublicFormat.SubjectPublicKeyInfo
    (folder / "pub").write_bytes(private.public_key().public_bytes(pem, info))
    return [f"sign-method={method}", f"priv-key={folder}/key", f"pub-key={folder}/pub"]


def errors_for_tokens(server: Server, token: str, old: str) -> Iterator[Any]:
    """Yields the errors for a valid token, an outdated one and several malformed ones."""
    for path, message in (
        ("kv/range", {"key": to_base64("a")}),
        ("kv/put", {"key": to_base64("b")}),
        ("kv/txn", {"success": [{"request_put": {"key": to_base64("a")}}]}),
        ("lease/revoke", {"ID": 3}),
        ("auth/user/get", {"name": "u"}),
        ("auth/user/list", {}),
    ):
        for candidate in (token, old, token[:-9] + "A" * 9, "x.y", "W1tb.x.y"):
            yield path, post_v3(server, path, token=candidate, **message).get("error")


@pytest.mark.parametrize("method", ["RS256", "PS512", "ES384", "HS512"])
def test_each_server_accepts_the_others_tokens(method: str, tmp_path: Path) -> None:
    flags = [f"--auth-token=jwt,{','.join(write_keys(tmp_path, method))},ttl=1h", "--bcrypt-cost=4"]
    with start_server("etcd", flags) as etcd, start_server("vard", flags) as vard:
        for server in (etcd, vard):
            enable_auth(server)
        first = {server: (log_in(server, "u"), log_in(server, "root")) for server in (etcd, vard)}
        for server in (etcd, vard):
            post_v3(server, "auth/role/add", token=first[server][1], name="new")
        for name, old in zip(("u", "root"), first[etcd], strict=True):
            results = [
                list(errors_for_tokens(server, log_in(signer, name), old))
                for server in (etcd, vard)
                for signer in (etcd, vard)
            ]
            assert results[0][0] == ("kv/range", None)
            assert results[1:] == results[:1] * 3


@pytest.mark.parametrize(
    "options",
    ["x", "jwt", "jwt,sign-method=RS256", "jwt,sign-method=HS256,ttl",
     "jwt,sign-method=ES256,priv-key=/nowhere", "jwt,sign-method=HS256,priv-key=ANY_FILE,ttl=x",
     "simple,a=b,a=b"],
)  # fmt: skip
def test_invalid_token_options_are_rejected_as_in_etcd(options: str) -> None:
    options = options.replace("ANY_FILE", __file__)  # Any readable file is a valid HMAC key.
    with Server("etcd", extra_flags=[f"--auth-token={options}"]) as etcd:
        etcd.spawn()
        assert etcd.wait_end() == 1
        reason = etcd.log().splitlines()[-1].partition(": ")[2]
    with pytest.raises(ConfigError) as raised:
        make_tokens(load([f"--auth-token={options}"], {}))
    assert str(raised.value).startswith(reason)
