"""Values of parameters (contract 4.3); one that breaks its rule raises StoreError, with index 0."""

from typing import Final

from vard_http.api.urls import uint64
from vard_http.store import StoreError, errors, expiration

_TRUE: Final = frozenset((b"1", b"t", b"T", b"true", b"TRUE", b"True"))
_FALSE: Final = frozenset((b"0", b"f", b"F", b"false", b"FALSE", b"False"))


def number(values: dict[bytes, bytes], name: bytes) -> int:
    """0 if it is not there."""
    text = values.get(name)
    if text is None:
        return 0
    value = uint64(text)
    if value is None:
        raise StoreError(errors.INDEX_NOT_A_NUMBER, b'invalid value for "%b"' % name, 0)
    return value


def flag(values: dict[bytes, bytes], name: bytes) -> bool:
    """False if it is not there."""
    text = values.get(name)
    return text is not None and _truth(text, b'invalid value for "%b"' % name)


def _truth(text: bytes, cause: bytes) -> bool:
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise StoreError(errors.INVALID_FIELD, cause, 0)


def prev_exist(values: dict[bytes, bytes]) -> bool | None:
    """None if it is not there."""
    text = values.get(b"prevExist")
    return None if text is None else _truth(text, b"invalid value for prevExist")


def expires(values: dict[bytes, bytes], now: int) -> int | None:
    """When what is written now with this `ttl` expires, in nanoseconds since 1970."""
    text = values.get(b"ttl")
    if not text:
        return None
    ttl = uint64(text)
    if ttl is None:
        raise StoreError(errors.TTL_NOT_A_NUMBER, b'invalid value for "ttl"', 0)
    return expiration(now, ttl)


def refresh(values: dict[bytes, bytes], expires: int | None) -> bool:
    """Whether only the expiry changes."""
    text = values.get(b"refresh")
    if text is None or not _truth(text, b"invalid value for refresh"):
        return False
    if values.get(b"value"):
        raise StoreError(errors.REFRESH_VALUE, b"A value was provided on a refresh", 0)
    if expires is None:
        raise StoreError(errors.REFRESH_TTL_REQUIRED, b"No TTL value set", 0)
    return True
