"""Tokens of v3: whom they stand for, and when they end."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from vard_http.config import ConfigError, load
from vard_http.v3.mvcc.auth_store import AuthStore
from vard_http.v3.mvcc.errors import INVALID_TOKEN, StatusError
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.services import tokens as module
from vard_http.v3.services.tokens import JwtTokens, SimpleTokens, make_tokens


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def enabled() -> AuthStore:
    access = AuthStore(lambda name, value: None)
    for name in ("root", "u"):
        access.execute(pb.AuthUserAddRequest(name=name, hashedPassword=f"hash of {name}"))
    access.execute(pb.AuthUserGrantRoleRequest(user="root", role="root"))
    access.execute(pb.AuthEnableRequest())
    return access


def is_valid(tokens: SimpleTokens, access: AuthStore, token: str = "t") -> bool:
    try:
        return tokens.caller(access, token)[0] == "u"
    except StatusError as error:
        return error.status != INVALID_TOKEN


def test_a_token_ends_when_it_is_not_used_for_long() -> None:
    access, clock = enabled(), Clock()
    tokens = SimpleTokens(10, clock)
    tokens.add(access, "u", "t")
    for clock.now in (9, 18, 28):
        assert is_valid(tokens, access)
    clock.now = 39
    assert not is_valid(tokens, access)
    clock.now = 0
    assert not is_valid(tokens, access)


@pytest.mark.parametrize(
    "changes",
    [
        [pb.AuthUserChangePasswordRequest(name="u", hashedPassword="new")],
        [pb.AuthUserDeleteRequest(name="u")],
        [pb.AuthDisableRequest()],
        [pb.AuthDisableRequest(), pb.AuthEnableRequest()],
    ],
)
def test_a_token_ends_with_what_it_was_given_for(changes: list[Message]) -> None:
    access, tokens = enabled(), SimpleTokens()
    tokens.add(access, "u", "t")
    access.execute(pb.AuthRoleAddRequest(name="r"))
    assert is_valid(tokens, access)
    for change in changes:
        access.execute(change)
    assert not is_valid(tokens, access)


def test_who_logs_in_again_and_again_ends_his_own_tokens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_TOKENS_PER_USER", 3)
    access, tokens = enabled(), SimpleTokens()
    tokens.add(access, "u", "t")
    for number in range(5):
        tokens.add(access, "root", f"r{number}")
    assert is_valid(tokens, access)
    with pytest.raises(StatusError):
        tokens.caller(access, "r1")
    assert tokens.caller(access, "r2")[0] == "root"


def signed(monkeypatch: pytest.MonkeyPatch, folder: Path, *options: str) -> JwtTokens:
    """Made as by a command line in a folder with keys."""
    key = ec.generate_private_key(ec.SECP256R1())
    pem, info = serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    form, plain = serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    (folder / "key").write_bytes(key.private_bytes(pem, form, plain))
    (folder / "pub").write_bytes(key.public_key().public_bytes(pem, info))
    monkeypatch.chdir(folder)
    made = make_tokens(load([f"--auth-token={','.join(('jwt', *options))}"], {}))
    assert isinstance(made, JwtTokens)
    return made


def test_a_signed_token_ends_with_its_time(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    tokens = signed(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key", "ttl=90s")
    now = time.time()
    token = tokens.make(("u", 7), 0)
    for later in (0, 88):
        monkeypatch.setattr("time.time", lambda later=later: now + later)
        assert tokens.caller(enabled(), token) == ("u", 7)
    monkeypatch.setattr("time.time", lambda: now + 92)
    with pytest.raises(StatusError, match="invalid auth token"):
        tokens.caller(enabled(), token)


def test_who_has_the_public_key_takes_tokens_and_gives_none(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    token = signed(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key").make(("u", 7), 0)
    options = {"sign-method": "ES256", "pub-key": "pub"}
    reader = JwtTokens(options)
    assert reader.caller(enabled(), token) == ("u", 7)
    with pytest.raises(StatusError, match="verify-only key"):
        reader.make(("u", 7), 0)
    signed(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key")
    with pytest.raises(StatusError, match="invalid auth token"):
        JwtTokens(options).caller(enabled(), token)


@pytest.mark.parametrize("method", ["ES384", "RS256"])
def test_a_key_for_another_method_is_refused(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, method: str
) -> None:
    with pytest.raises(ConfigError, match=f"the key for {method} cannot be used"):
        signed(monkeypatch, tmp_path, f"sign-method={method}", "priv-key=key")


def test_only_who_wants_signed_tokens_loads_what_makes_them() -> None:
    told = "import sys, vard_http.cli; print('jwt' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", told]) == b"False\n"
