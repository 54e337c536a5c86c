"""Reads and validates the parameters of a /v2/keys request (v2 contract 4)."""

from typing import Final

from vard_http._gocompat.urls import UrlError, parse_parameters, parse_uint64
from vard_http._statemachine.v2 import StoreError, errors, expiration

# Go's strconv.ParseBool accepts these spellings.
_TRUE: Final = frozenset((b"1", b"t", b"T", b"true", b"TRUE", b"True"))
_FALSE: Final = frozenset((b"0", b"f", b"F", b"false", b"FALSE", b"False"))


class Form:
    """Merges the parameters of a request's body and query string. The first value of a name wins.

    The body comes before the query. `error` is Go's message for the first syntax error. The methods
    parse single values (v2 contract 4.3), and raise StoreError with index 0 for an invalid one.
    """

    __slots__ = ("error", "values")

    def __init__(self, body: bytes, query: bytes) -> None:
        self.values: dict[bytes, bytes] = {}
        self.error: str | None = None
        for text in filter(None, (body, query)):
            for name, value in parse_parameters(text):
                if isinstance(value, UrlError):
                    self.error = self.error or str(value)
                else:
                    self.values.setdefault(name, value)

    def number(self, name: bytes) -> int:
        """Returns an unsigned integer parameter, or 0 if it is absent."""
        text = self.values.get(name)
        if text is None:
            return 0
        value = parse_uint64(text)
        if value is None:
            raise StoreError(errors.INDEX_NOT_A_NUMBER, b'invalid value for "%b"' % name, 0)
        return value

    def flag(self, name: bytes) -> bool:
        """Returns a boolean parameter, or False if it is absent."""
        text = self.values.get(name)
        return text is not None and _parse_bool(text, b'invalid value for "%b"' % name)

    def prev_exist(self) -> bool | None:
        """Returns the `prevExist` parameter, or None if it is absent."""
        text = self.values.get(b"prevExist")
        return None if text is None else _parse_bool(text, b"invalid value for prevExist")

    def expires(self, now: int) -> int | None:
        """Returns `now` plus the `ttl` parameter in nanoseconds since 1970, or None if absent."""
        text = self.values.get(b"ttl")
        if not text:
            return None
        ttl = parse_uint64(text)
        if ttl is None:
            raise StoreError(errors.TTL_NOT_A_NUMBER, b'invalid value for "ttl"', 0)
        return expiration(now, ttl)

    def refresh(self, expires: int | None) -> bool:
        """Returns the `refresh` parameter, which requires a TTL and forbids a value."""
        text = self.values.get(b"refresh")
        if text is None or not _parse_bool(text, b"invalid value for refresh"):
            return False
        if self.values.get(b"value"):
            raise StoreError(errors.REFRESH_VALUE, b"A value was provided on a refresh", 0)
        if expires is None:
            raise StoreError(errors.REFRESH_TTL_REQUIRED, b"No TTL value set", 0)
        return True


def _parse_bool(text: bytes, cause: bytes) -> bool:
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise StoreError(errors.INVALID_FIELD, cause, 0)
