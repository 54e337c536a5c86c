"""Which user a simple token or JWT identifies, and when it expires."""

import subprocess
import sys
import time
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.unit._api.v3.services.support import enabled_auth
from vard_http._api.v3.backend.tokens import JwtTokens, SimpleTokens, make_tokens
from vard_http._config import ConfigError, load
from vard_http._protobuf import administration as pb
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.errors import INVALID_TOKEN, StatusError
from vard_http._util import clocks


class ManualClock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def is_valid(tokens: SimpleTokens, auth: AuthStore, token: str = "t") -> bool:
    try:
        return tokens.caller(auth, token)[0] == "u"
    except StatusError as error:
        return error.status != INVALID_TOKEN


def test_an_unused_token_expires() -> None:
    auth = enabled_auth()
    clock = ManualClock()
    tokens = SimpleTokens(10, clock)
    tokens.add(auth, "u", "t")
    for now in (9, 18, 28):
        clock.now = now
        assert is_valid(tokens, auth)
    clock.now = 39
    assert not is_valid(tokens, auth)
    clock.now = 0
    assert not is_valid(tokens, auth)


@pytest.mark.parametrize(
    "changes",
    [
        [pb.AuthUserChangePasswordRequest(name="u", hashedPassword="new")],
        [pb.AuthUserDeleteRequest(name="u")],
        [pb.AuthDisableRequest()],
        [pb.AuthDisableRequest(), pb.AuthEnableRequest()],
    ],
)
def test_a_token_is_invalid_once_its_password_or_user_or_auth_is_gone(
    changes: list[Message],
) -> None:
    auth = enabled_auth()
    tokens = SimpleTokens()
    tokens.add(auth, "u", "t")
    auth.execute(pb.AuthRoleAddRequest(name="r"))
    assert is_valid(tokens, auth)
    for change in changes:
        auth.execute(change)
    assert not is_valid(tokens, auth)


def test_repeated_logins_evict_only_that_users_tokens() -> None:
    auth = enabled_auth()
    tokens = SimpleTokens(max_per_user=3)
    tokens.add(auth, "u", "t")
    for number in range(5):
        tokens.add(auth, "root", f"r{number}")
    assert is_valid(tokens, auth)
    with pytest.raises(StatusError):
        tokens.caller(auth, "r1")
    assert tokens.caller(auth, "r2")[0] == "root"


def jwt_tokens(monkeypatch: pytest.MonkeyPatch, directory: Path, *options: str) -> JwtTokens:
    """Writes a new key pair into `directory`, and returns JwtTokens for `options`."""
    key = ec.generate_private_key(ec.SECP256R1())
    pem = serialization.Encoding.PEM
    private_format = serialization.PrivateFormat.TraditionalOpenSSL
    public_format = serialization.PublicFormat.SubjectPublicKeyInfo
    private_pem = key.private_bytes(pem, private_format, serialization.NoEncryption())
    (directory / "key").write_bytes(private_pem)
    (directory / "pub").write_bytes(key.public_key().public_bytes(pem, public_format))
    monkeypatch.chdir(directory)
    tokens = make_tokens(load([f"--auth-token={','.join(('jwt', *options))}"], {}))
    assert isinstance(tokens, JwtTokens)
    return tokens


def test_a_jwt_expires_after_its_ttl(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    tokens = jwt_tokens(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key", "ttl=90s")
    now = time.time()
    monkeypatch.setattr(clocks, "time", lambda: now)
    token = tokens.make(("u", 7), 0)
    for later in (0, 88):
        monkeypatch.setattr(clocks, "time", lambda later=later: now + later)
        assert tokens.caller(enabled_auth(), token) == ("u", 7)
    monkeypatch.setattr(clocks, "time", lambda: now + 92)
    with pytest.raises(StatusError, match="invalid auth token"):
        tokens.caller(enabled_auth(), token)


def test_a_public_key_verifies_tokens_but_cannot_sign(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    token = jwt_tokens(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key").make(("u", 7), 0)
    options = {"sign-method": "ES256", "pub-key": "pub"}
    reader = JwtTokens(options)
    assert reader.caller(enabled_auth(), token) == ("u", 7)
    with pytest.raises(StatusError, match="verify-only key"):
        reader.make(("u", 7), 0)
    jwt_tokens(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key")
    with pytest.raises(StatusError, match="invalid auth token"):
        JwtTokens(options).caller(enabled_auth(), token)


@pytest.mark.parametrize("method", ["ES384", "RS256"])
def test_a_key_for_another_method_is_rejected(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, method: str
) -> None:
    with pytest.raises(ConfigError, match=f"the key for {method} cannot be used"):
        jwt_tokens(monkeypatch, tmp_path, f"sign-method={method}", "priv-key=key")


@pytest.mark.ci
def test_the_jwt_library_is_imported_only_when_configured() -> None:
    script = "import sys, vard_http._server.standalone; print('jwt' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", script]) == b"False\n"


@pytest.mark.parametrize("options", ["jwt,sign-method=HS256,tll=1s", "simple,ttl=1s"])
def test_an_unknown_option_is_rejected(options: str) -> None:
    with pytest.raises(ConfigError, match="has no option t"):
        make_tokens(load([f"--auth-token={options}"], {}))


def test_a_key_file_may_come_from_windows(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    token = jwt_tokens(monkeypatch, tmp_path, "sign-method=ES256", "priv-key=key").make(("u", 7), 0)
    for option, path in (("priv-key", tmp_path / "key"), ("pub-key", tmp_path / "pub")):
        path.write_text(path.read_text(), "utf-8-sig", newline="\r\n")
        reader = JwtTokens({"sign-method": "ES256", option: str(path)})
        assert reader.caller(enabled_auth(), token) == ("u", 7)
