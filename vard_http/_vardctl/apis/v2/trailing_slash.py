"""Names a v2 directory with a slash at its end, which permissions take literally.

The permission /shop/* allows a request for /shop/, but not for /shop. The client omits that slash.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import TypeVar

from vard_http.client import Unauthorized
from vard_http.client.requests import Call

T = TypeVar("T")
R = TypeVar("R")


def call_for_key(send: Callable[[Call[T]], R], call: Call[T], key: str) -> R:
    """Sends a call about `key`. If that is denied and `key` ends with a slash, it adds the slash.

    The first attempt is for a permission that names the directory exactly.
    """
    try:
        return send(call)
    except Unauthorized:
        if not key.endswith("/"):
            raise
    return send(with_trailing_slash(call))


def with_trailing_slash(call: Call[T]) -> Call[T]:
    path, mark, query = call.request.target.partition("?")
    target = f"{path.removesuffix('/')}/{mark}{query}"
    return replace(call, request=replace(call.request, target=target))
