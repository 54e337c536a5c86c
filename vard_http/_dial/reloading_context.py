"""An ssl context that stands for another one."""

import ssl
import threading
from collections.abc import Callable, Iterable
from typing import Any, Final, Self

_ALPN_LOCK: Final = threading.RLock()
"""Keeps other threads from connecting while a shared context offers one user's protocols."""


class ReloadingContext(ssl.SSLContext):
    """Uses the result of `current` for each connection, where an API takes only one context.

    In an event loop it offers its own ALPN protocols. The HTTP client and the gRPC client can thus
    share a program's context, which the ssl module cannot copy.
    """

    _current: Callable[[], ssl.SSLContext]
    _protocols: tuple[str, ...] = ()

    def __new__(cls, current: Callable[[], ssl.SSLContext]) -> Self:
        current()  # Unusable files fail now, not at the first connection.
        context = super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)
        context._current = current
        return context

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        self._protocols = tuple(alpn_protocols)

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        context = self._current()
        with _ALPN_LOCK:
            if not self._protocols:
                return context.wrap_bio(*args, **kwargs)
            context.set_alpn_protocols(self._protocols)
            try:
                return context.wrap_bio(*args, **kwargs)  # The session copies the protocols.
            finally:
                context.set_alpn_protocols([])

    def wrap_socket(self, *args: Any, **kwargs: Any) -> ssl.SSLSocket:
        return self._current().wrap_socket(*args, **kwargs)
