"""Tests the error for an address that cannot be bound."""

from __future__ import annotations

import socket

import pytest

from vard_http.net.listeners import bind


def test_an_unresolvable_address_is_named_in_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(OSError, match=r"^listen tcp localhost:2379: Name or service not known$"):
        bind(["http://localhost:2379"])
