"""Logging in by v3: what it costs says nothing about who exists."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import bcrypt
import pytest

from tests.unit.v3.services.test_tokens import enabled
from vard_http.v2.api.passwords import PasswordChecker
from vard_http.v3.mvcc.errors import AUTH_FAILED, StatusError
from vard_http.v3.pb import administration as pb
from vard_http.v3.services.auth import AuthService


class Services:
    """What Auth uses of them before somebody is let in."""

    async def current(self) -> Any:
        return SimpleNamespace(access=enabled())


async def test_a_user_who_does_not_exist_costs_as_much_as_a_wrong_password(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    costs: list[bytes] = []

    def checkpw(password: bytes, stored: bytes) -> bool:
        costs.append(stored[:7])
        return False

    monkeypatch.setattr(bcrypt, "checkpw", checkpw)
    auth = AuthService(cast(Any, Services()), cast(Any, None), PasswordChecker())
    for name in ("u", "nobody", "nobody else"):
        request = pb.AuthenticateRequest(name=name, password="bad")
        with pytest.raises(StatusError) as refused:
            await auth.authenticate(cast(Any, SimpleNamespace(peer="127.0.0.1:1")), request)
        assert refused.value.status == AUTH_FAILED
    assert costs == [b"hash of", b"$2a$10$", b"$2a$10$"]
