"""What callers show after they have logged in (contract 6.3): simple tokens, or JWTs."""

import hashlib
import math
import secrets
import string
import time
from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import structlog

from vard_http.config import Config, ConfigError
from vard_http.gocompat.govalues import parse_duration, quote
from vard_http.v3.mvcc.auth_store import AuthStore
from vard_http.v3.mvcc.errors import INVALID_TOKEN, UNKNOWN, Status

DEFAULT_TOKEN_TTL_SECONDS: Final = 300.0
MAX_TOKENS_PER_USER: Final = 1 << 14
"""Of one user; then his oldest one ends."""

_TOKEN_LETTERS: Final = 16
_JWT_CACHE_ENTRIES: Final = 1 << 12
"""JWTs whose signature is not checked again."""

_OPTIONS: Final = frozenset(("sign-method", "priv-key", "pub-key", "ttl"))
_VERIFY_ONLY: Final = Status(UNKNOWN, "auth: token signing attempted with verify-only key")

Caller = tuple[str, int]
"""A user's name, and the revision of users and roles at which he was known by it."""

log = structlog.get_logger("auth")


class _Session(NamedTuple):
    """`since` and `password` are as when the user logged in; if they change the session ends."""

    user: str
    since: int
    password: bytes


class SimpleTokens:
    """Simple tokens, each known to all members and kept in memory only.

    They end when they are not used here for `ttl` seconds.
    """

    def __init__(
        self, ttl: float = DEFAULT_TOKEN_TTL_SECONDS, clock: Callable[[], float] = time.monotonic
    ):
        self._ttl = ttl
        self._clock = clock
        self._sessions: dict[str, _Session] = {}
        self._used: dict[str, dict[str, float]] = {}
        """By user and token, the one longest unused first: when it was used."""

    def make(self, _: Caller, index: int) -> str:
        """A new one, in etcd's form."""
        letters = (secrets.choice(string.ascii_letters) for _ in range(_TOKEN_LETTERS))
        return f"{''.join(letters)}.{index}"

    def add(self, access: AuthStore, user: str, token: str) -> None:
        """Somebody has logged in."""
        used = self._used.setdefault(user, {})
        oldest = self._clock() - self._ttl
        while used and (len(used) >= MAX_TOKENS_PER_USER or next(iter(used.values())) < oldest):
            self._end(next(iter(used)))
        self._sessions[token] = _Session(user, access.enabled_revision, access.users[user].password)
        used[token] = self._clock()

    def caller(self, access: AuthStore, token: str) -> Caller:
        """Raises StatusError if the token stands for nobody."""
        session = self._sessions.get(token)
        if session is not None:
            user, now = access.users.get(session.user), self._clock()
            used = self._used[session.user]
            same = user is not None and user.password == session.password
            valid = same and access.enabled and session.since == access.enabled_revision
            if valid and now - used[token] <= self._ttl:
                del used[token]
                used[token] = now
                return session.user, access.revision
            self._end(token)
        raise INVALID_TOKEN.error()

    def _end(self, token: str) -> None:
        del self._used[self._sessions.pop(token).user][token]


class JwtTokens:
    """JWTs: who has the key knows whose they are, and no member keeps them.

    They end with their time. For keys they end with the next change of users or roles, too.
    """

    def __init__(self, options: Mapping[str, str]) -> None:
        """By what follows `jwt` in --auth-token. Raises ConfigError, OSError, ValueError."""
        import jwt  # takes some 0.1 s, which only who wants it waits for

        self._seconds = parse_duration(options.get("ttl") or "5m") / 1e9
        self._method = options.get("sign-method", "")
        if self._method[:2] not in _KEY_LOADERS or self._method[2:] not in ("256", "384", "512"):
            raise ValueError("invalid auth signature method")
        files = [options.get(name) for name in ("priv-key", "pub-key")]
        private, public = (Path(name).read_bytes() if name else b"" for name in files)
        try:
            self._private, self._public = _KEY_LOADERS[self._method[:2]](
                self._method, private, public
            )
            for key in filter(None, (self._private, self._public)):
                jwt.get_algorithm_by_name(self._method).prepare_key(key)
        except (jwt.InvalidKeyError, TypeError, ValueError) as error:
            raise ConfigError(f"auth: the key for {self._method} cannot be used: {error}") from None
        if self._public is None:
            raise ConfigError("auth: missing key data")
        if unknown := options.keys() - _OPTIONS:
            log.warning("unknown JWT options", keys=sorted(unknown))
        self._jwt: Any = jwt.PyJWT({"verify_aud": False, "verify_jti": False, "verify_sub": False})
        self._invalid = jwt.PyJWTError, KeyError, TypeError, ValueError, RecursionError
        self._sign = lru_cache(_JWT_CACHE_ENTRIES)(self._signed)
        self._read = lru_cache(_JWT_CACHE_ENTRIES)(self._claims)

    def make(self, caller: Caller, _: int) -> str:
        """One for a user; the same for all who log in as him within a second."""
        if self._private is None:
            raise _VERIFY_ONLY.error()
        return self._sign(*caller, int(time.time() + self._seconds))

    def _signed(self, user: str, revision: int, end: int) -> str:
        claims = {"exp": end, "revision": revision, "username": user}
        return str(self._jwt.encode(claims, self._private, self._method))

    def add(self, access: AuthStore, user: str, token: str) -> None:
        """Nobody has to remember it."""

    def caller(self, _: AuthStore, token: str) -> Caller:
        """Raises StatusError if the token stands for nobody."""
        try:
            user, revision, end = self._read(token)
        except self._invalid:
            raise INVALID_TOKEN.error() from None
        if time.time() > end:
            raise INVALID_TOKEN.error()
        return user, revision

    def _claims(self, token: str) -> tuple[str, int, float]:
        claims = self._jwt.decode(token, self._public, [self._method])
        end = float(claims.get("exp", math.inf))
        return str(claims["username"]), int(claims["revision"]), end


def _load_hmac_key(method: str, private: bytes, _: bytes) -> tuple[Any, Any]:
    """A key of HMAC as that begins with it (RFC 2104), which may have been any file."""
    name = f"sha{method[2:]}"
    block = hashlib.new(name).block_size
    key = hashlib.new(name, private).digest() if len(private) > block else private
    return (key.ljust(block, b"\0"),) * 2 if key else (None, None)


def _load_key_pair(_: str, private: bytes, public: bytes) -> tuple[Any, Any]:
    """The private key, or None, and the public one; a certificate may stand for that."""
    from cryptography.hazmat.primitives import serialization
    from cryptography.x509 import load_pem_x509_certificate

    if private:
        key: Any = serialization.load_pem_private_key(private, None)
        return key, key.public_key()
    if b"BEGIN CERTIFICATE" in public:
        return None, load_pem_x509_certificate(public).public_key()
    return None, serialization.load_pem_public_key(public) if public else None


_KEY_LOADERS: Final = {
    "HS": _load_hmac_key,
    "RS": _load_key_pair,
    "PS": _load_key_pair,
    "ES": _load_key_pair,
}


def make_tokens(config: Config) -> SimpleTokens | JwtTokens:
    """As --auth-token says. Raises ConfigError."""
    kind, *given = config.auth_token.split(",")
    pairs = [pair.split("=") for pair in given]
    try:
        if any(len(pair) != 2 for pair in pairs) or len(options := dict(pairs)) < len(pairs):
            raise ValueError("each option is NAME=VALUE, and there once")
        if kind not in ("simple", "jwt"):
            raise ValueError(f"unknown token type: {kind}")
        return JwtTokens(options) if kind == "jwt" else SimpleTokens(config.auth_token_ttl)
    except (OSError, ValueError) as error:
        told = f"auth: invalid auth options: {error} (--auth-token is {quote(config.auth_token)})"
        raise ConfigError(told) from None
