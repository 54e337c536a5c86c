"""Issues and validates the tokens that clients send after login (v3 contract 6.3).

--auth-token selects one of two implementations with the same methods: `SimpleTokens` or
`JwtTokens`.
"""

import hashlib
import math
import string
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from vard_http._config import Config, ConfigError
from vard_http._dial import pem
from vard_http._gocompat.govalues import parse_duration, quote
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.errors import INVALID_TOKEN, UNKNOWN, Status
from vard_http._util import clocks
from vard_http._util.randomness import secure_rng

DEFAULT_TOKEN_TTL_SECONDS: Final = 300.0

DEFAULT_TOKENS_PER_USER: Final = 1 << 14
"""A further login of the same user invalidates that user's least recently used token."""

_TOKEN_LETTERS: Final = 16

_JWT_CACHE_ENTRIES: Final = 1 << 12
"""This many JWTs are cached, so that they are not signed or verified again."""

_JWT_OPTIONS: Final = frozenset(("sign-method", "priv-key", "pub-key", "ttl"))
_JWT_HASH_BITS: Final = ("256", "384", "512")
_VERIFY_ONLY: Final = Status(UNKNOWN, "auth: token signing attempted with verify-only key")

type Caller = tuple[str, int]
"""A Caller has a user name, and the auth revision at which the user was authenticated."""


class _Session(NamedTuple):
    """Records the state at login. The token is invalid once either of the last two changes."""

    user: str
    enabled_revision: int
    password: bytes


class SimpleTokens:
    """Manages random tokens, which all members learn from the log and keep only in memory.

    A token expires on a member when it has not been used there for `ttl` seconds.
    """

    def __init__(
        self,
        ttl: float = DEFAULT_TOKEN_TTL_SECONDS,
        clock: Callable[[], float] = lambda: clocks.monotonic(),
        max_per_user: int = DEFAULT_TOKENS_PER_USER,
    ) -> None:
        self._ttl = ttl
        self._max_per_user = max_per_user
        self._clock = clock
        self._sessions: dict[str, _Session] = {}
        self._last_used: dict[str, dict[str, float]] = {}
        """Maps a user and a token to the time of its last use, least recently used first."""

    def make(self, _: Caller, index: int) -> str:
        """Returns a new token in etcd's format: random letters, a dot, and a log index."""
        letters = "".join(secure_rng.choice(string.ascii_letters) for _ in range(_TOKEN_LETTERS))
        return f"{letters}.{index}"

    def add(self, auth: AuthStore, user: str, token: str) -> None:
        """Records a login, and evicts the user's expired or surplus tokens."""
        last_used = self._last_used.setdefault(user, {})
        expired_before = self._clock() - self._ttl
        while last_used:
            oldest_token, used_at = next(iter(last_used.items()))
            if len(last_used) < self._max_per_user and used_at >= expired_before:
                break
            self._remove(oldest_token)
        self._sessions[token] = _Session(user, auth.enabled_revision, auth.users[user].password)
        last_used[token] = self._clock()

    def caller(self, auth: AuthStore, token: str) -> Caller:
        """Returns the token's user and extends its life. Raises StatusError if it is invalid."""
        session = self._sessions.get(token)
        if session is None:
            raise INVALID_TOKEN.error()
        now = self._clock()
        user = auth.users.get(session.user)
        last_used = self._last_used[session.user]
        same_password = user is not None and user.password == session.password
        still_enabled = auth.enabled and session.enabled_revision == auth.enabled_revision
        if not (same_password and still_enabled and now - last_used[token] <= self._ttl):
            self._remove(token)
            raise INVALID_TOKEN.error()
        del last_used[token]  # Inserting it again moves it to the end.
        last_used[token] = now
        return session.user, auth.revision

    def _remove(self, token: str) -> None:
        session = self._sessions.pop(token)
        del self._last_used[session.user][token]


class JwtTokens:
    """Manages JWTs, which any member with the key can verify and no member stores.

    A JWT expires at a fixed time. For access to keys, it also expires with the next change to users
    or roles.
    """

    def __init__(self, options: Mapping[str, str]) -> None:
        """Takes the JWT options of --auth-token. Raises ConfigError, OSError, ValueError."""
        import jwt  # The import takes about 0.1 s, so it happens only when JWTs are configured.

        self._ttl = parse_duration(options.get("ttl") or "5m") / 1e9
        self._method = options.get("sign-method", "")
        family = self._method[:2]
        if family not in _KEY_LOADERS or self._method[2:] not in _JWT_HASH_BITS:
            raise ValueError("invalid auth signature method")
        private = _read_key_file(options.get("priv-key"))
        public = _read_key_file(options.get("pub-key"))
        bind = jwt.Key.from_secret if family == "HS" else jwt.Key.load
        try:
            keys = _KEY_LOADERS[family](self._method, private, public)
            self._private, self._public = (key and bind(key, self._method) for key in keys)
        except (jwt.InvalidKeyError, TypeError, ValueError) as error:
            raise ConfigError(f"auth: the key for {self._method} cannot be used: {error}") from None
        if self._public is None:
            raise ConfigError("auth: missing key data")
        # `caller` checks the expiry, by the member's clock and also for a cached token.
        self._jwt: Any = jwt.PyJWT(
            {"verify_aud": False, "verify_exp": False, "verify_jti": False, "verify_sub": False}
        )
        self._decode_errors = (jwt.PyJWTError, KeyError, TypeError, ValueError, RecursionError)
        self._cached_sign = lru_cache(_JWT_CACHE_ENTRIES)(self._sign)
        self._cached_verify = lru_cache(_JWT_CACHE_ENTRIES)(self._verify)

    def make(self, caller: Caller, _: int) -> str:
        """Returns a signed token. Logins of one user within a second get the same token."""
        if self._private is None:
            raise _VERIFY_ONLY.error()
        user, revision = caller
        return self._cached_sign(user, revision, int(clocks.time() + self._ttl))

    def add(self, auth: AuthStore, user: str, token: str) -> None:
        """Does nothing, because a JWT need not be stored."""

    def caller(self, _: AuthStore, token: str) -> Caller:
        """Returns the token's user. Raises StatusError if the token is invalid or has expired."""
        try:
            user, revision, expires_at = self._cached_verify(token)
        except self._decode_errors:
            raise INVALID_TOKEN.error() from None
        if clocks.time() > expires_at:
            raise INVALID_TOKEN.error()
        return user, revision

    def _sign(self, user: str, revision: int, expires_at: int) -> str:
        claims = {"exp": expires_at, "revision": revision, "username": user}
        return str(self._jwt.encode(claims, self._private, self._method))

    def _verify(self, token: str) -> tuple[str, int, float]:
        """Checks the signature, and returns the user, the auth revision and the expiry time."""
        claims = self._jwt.decode(token, self._public, [self._method])
        expires_at = float(claims.get("exp", math.inf))
        return str(claims["username"]), int(claims["revision"]), expires_at


def _read_key_file(path: str | None) -> bytes:
    return Path(path).read_bytes() if path else b""


def _load_hmac_key(method: str, private: bytes, _: bytes) -> tuple[Any, Any]:
    """Returns the HMAC key twice, for signing and for verifying, or None twice if it is empty.

    The key file may have any content. It is hashed or padded to one block, which is also the first
    step of HMAC itself (RFC 2104), so the signatures stay the same.
    """
    if not private:
        return None, None
    hash_name = f"sha{method[2:]}"
    block_size = hashlib.new(hash_name).block_size
    key = hashlib.new(hash_name, private).digest() if len(private) > block_size else private
    padded = key.ljust(block_size, b"\0")
    return padded, padded


def _load_key_pair(_: str, private: bytes, public: bytes) -> tuple[Any, Any]:
    """Returns the private and the public key, or None for each. `public` may be a certificate."""
    from cryptography.hazmat.primitives import serialization
    from cryptography.x509 import load_pem_x509_certificate

    if problem := pem.describe_encoding(private or public):
        raise ValueError(f"its file {problem}")
    if private:
        key: Any = serialization.load_pem_private_key(pem.normalize(private).encode(), None)
        return key, key.public_key()
    if not public:
        return None, None
    public = pem.normalize(public).encode()
    if b"BEGIN CERTIFICATE" in public:
        return None, load_pem_x509_certificate(public).public_key()
    return None, serialization.load_pem_public_key(public)


_KEY_LOADERS: Final = {
    "HS": _load_hmac_key,
    "RS": _load_key_pair,
    "PS": _load_key_pair,
    "ES": _load_key_pair,
}
"""Maps the first two letters of a signing method to the function that loads its keys."""


def make_tokens(config: Config) -> SimpleTokens | JwtTokens:
    """Returns the token manager that --auth-token selects. Raises ConfigError."""
    kind, *option_texts = config.auth_token.split(",")
    try:
        options = _parse_options(option_texts)
        if kind not in ("simple", "jwt"):
            raise ValueError(f"unknown token type: {kind}")
        # An ignored option, such as a misspelt `ttl`, would leave tokens valid for too long.
        if unknown := sorted(options.keys() - (_JWT_OPTIONS if kind == "jwt" else set())):
            raise ValueError(f"{kind} has no option {', '.join(unknown)}")
        if kind == "jwt":
            return JwtTokens(options)
        return SimpleTokens(config.auth_token_ttl, max_per_user=config.max_tokens_per_user)
    except (OSError, ValueError) as error:
        flag = quote(config.auth_token)
        raise ConfigError(f"auth: invalid auth options: {error} (--auth-token is {flag})") from None


def _parse_options(texts: Sequence[str]) -> dict[str, str]:
    options = {}
    for text in texts:
        name, _, value = text.partition("=")
        if text.count("=") != 1 or name in options:
            raise ValueError("each option must have the form NAME=VALUE and appear only once")
        options[name] = value
    return options
