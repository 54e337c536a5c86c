"""Checks that the time a v3 login takes does not reveal which users exist."""

from types import SimpleNamespace

import bcrypt
import pytest

from tests.unit._api.v3.services.support import enabled_auth
from vard_http._api.common.passwords import PasswordChecker
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._api.v3.services.auth import AuthService
from vard_http._config.claim import DEFAULT_CLAIM
from vard_http._protobuf.administration import AuthenticateRequest
from vard_http._statemachine.mvcc.errors import AUTH_FAILED, StatusError


class FakeExecutor:
    """Provides the part of RequestExecutor that a failing login uses."""

    async def current_store(self):
        return SimpleNamespace(auth=enabled_auth())


async def test_an_unknown_user_costs_as_much_as_a_wrong_password(monkeypatch):
    hash_prefixes = []

    def checkpw(password, stored_hash):
        hash_prefixes.append(stored_hash[:7])
        return False

    monkeypatch.setattr(bcrypt, "checkpw", checkpw)
    service = AuthService(
        SimpleNamespace(needs_v2_root=lambda: False),
        FakeExecutor(),
        PasswordChecker(),
        DEFAULT_CLAIM,
    )
    for name in ("u", "nobody", "nobody else"):
        request = AuthenticateRequest(name=name, password="bad")
        with pytest.raises(StatusError) as raised:
            await service.authenticate(LocalCall({}, "127.0.0.1:1"), request)
        assert raised.value.status == AUTH_FAILED
    # Each unknown user was compared with a bcrypt hash of cost 10.
    assert hash_prefixes == [b"hash of", b"$2a$10$", b"$2a$10$"]
