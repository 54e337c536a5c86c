"""JWTs of vard_http and etcd, each taken by the other one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from tests.harness.processes import Server, start_server
from tests.harness.v3 import ask, encoded, log_in, protect
from vard_http.config import ConfigError, load
from vard_http.v3.services.tokens import make_tokens

pytestmark = pytest.mark.etcd


def keys(folder: Path, method: str) -> list[str]:
    """Options with files for a method; those of RSA for HMAC, too, which takes any bytes."""
    private: Any = ec.generate_private_key(ec.SECP384R1())
    if method[0] != "E":
        private = rsa.generate_private_key(65537, 2048)
    form = serialization.PrivateFormat.PKCS8
    pem = serialization.Encoding.PEM
    (folder / "key").write_bytes(private.private_bytes(pem, form, serialization.NoEncryption()))
    info = serialization.PublicFormat.SubjectPublicKeyInfo
    (folder / "pub").write_bytes(private.public_key().public_bytes(pem, info))
    return [f"sign-method={method}", f"priv-key={folder}/key", f"pub-key={folder}/pub"]


def uses(server: Server, token: str, old: str) -> Iterator[Any]:
    """What a server answers to who has a token, and one from before the last change."""
    for path, message in (
        ("kv/range", {"key": encoded("a")}),
        ("kv/put", {"key": encoded("b")}),
        ("kv/txn", {"success": [{"request_put": {"key": encoded("a")}}]}),
        ("lease/revoke", {"ID": 3}),
        ("auth/user/get", {"name": "u"}),
        ("auth/user/list", {}),
    ):
        for shown in (token, old, token[:-9] + "A" * 9, "x.y", "W1tb.x.y"):
            yield path, ask(server, path, token=shown, **message).get("error")


@pytest.mark.parametrize("method", ["RS256", "PS512", "ES384", "HS512"])
def test_what_one_signs_the_other_takes(method: str, tmp_path: Path) -> None:
    flags = [f"--auth-token=jwt,{','.join(keys(tmp_path, method))},ttl=1h"]
    with start_server("etcd", flags) as etcd, start_server("vard", flags) as vard:
        for server in (etcd, vard):
            protect(server)
        first = {server: (log_in(server, "u"), log_in(server, "root")) for server in (etcd, vard)}
        for server in (etcd, vard):
            ask(server, "auth/role/add", token=first[server][1], name="new")
        for name, old in zip(("u", "root"), first[etcd], strict=True):
            answers = [
                list(uses(server, log_in(signer, name), old))
                for server in (etcd, vard)
                for signer in (etcd, vard)
            ]
            assert answers[0][0] == ("kv/range", None)
            assert answers[1:] == answers[:1] * 3


@pytest.mark.parametrize(
    "options",
    ["x", "jwt", "jwt,sign-method=RS256", "jwt,sign-method=HS256,ttl",
     "jwt,sign-method=ES256,priv-key=/nowhere", "jwt,sign-method=HS256,priv-key=/etc/passwd,ttl=x",
     "simple,a=b,a=b"],
)  # fmt: skip
def test_it_does_not_start_where_etcd_does_not(options: str) -> None:
    with Server("etcd", extra_flags=[f"--auth-token={options}"]) as etcd:
        etcd.spawn()
        assert etcd.wait_end() == 1
        reason = etcd.log().splitlines()[-1].partition(": ")[2]
    with pytest.raises(ConfigError) as refused:
        make_tokens(load([f"--auth-token={options}"], {}))
    assert str(refused.value).startswith(reason)
