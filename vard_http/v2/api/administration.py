"""Changes of users and roles through the log, in the steps that etcd takes (contract 14)."""

import time
from collections.abc import Callable
from functools import partial
from typing import Final

import structlog

from vard_http.replica import ReplicaError, await_callback
from vard_http.v2.api.backend import Backend
from vard_http.v2.api.passwords import PasswordChecker
from vard_http.v2.store import (
    Command,
    Create,
    Delete,
    StoreError,
    Update,
    auth_json,
    auth_model,
    auth_store,
)
from vard_http.v2.store.auth_model import AuthError
from vard_http.v2.store.errors import KEY_EXISTS, KEY_NOT_FOUND

_USER_PREFIX: Final = auth_store.USERS_PATH + b"/"
_ROLE_PREFIX: Final = auth_store.ROLES_PATH + b"/"

log = structlog.get_logger("auth")


class AuthAdministration:
    """Users, roles and the switch.

    All of it raises AuthError, and StoreError or ReplicaError if the cluster does not do its part.
    """

    def __init__(
        self, backend: Backend, accounts: auth_store.Accounts, passwords: PasswordChecker
    ) -> None:
        self._backend = backend
        self._accounts = accounts
        self._passwords = passwords
        self._prepared = False

    async def create_or_update_user(
        self, change: auth_model.UserChange
    ) -> tuple[auth_model.User, bool]:
        """The user as it is now, and whether it is new."""
        try:
            await self._backend.caught_up()
            known = self._accounts.user(change.name) is not None
        except ReplicaError:
            known = False  # the attempt to create it will fail, too, and say why
        if known:
            return await self.update_user(change), False
        return await self.create_user(change), True

    async def create_user(self, change: auth_model.UserChange) -> auth_model.User:
        """Make a user with a password and perhaps roles."""
        if not change.password:
            raise AuthError(
                400, b"auth: Cannot create user %b with an empty password" % change.name
            )
        password = await self._passwords.hash(change.password)
        user = auth_model.with_root_role(auth_model.User(change.name, password, change.roles))
        stored = auth_json.encode_user(user)
        if not await self._write(Create, _USER_PREFIX + user.name, stored, unless=KEY_EXISTS):
            raise AuthError(409, b"auth: User %b already exists." % user.name)
        log.info("created user", user=_for_log(user.name))
        return user

    async def update_user(self, change: auth_model.UserChange) -> auth_model.User:
        """Grant, revoke and give a new password."""
        await self._backend.caught_up()
        user = self._accounts.require_user(change.name)
        password = await self._passwords.hash(change.password) if change.password else None
        user = auth_model.apply_user_change(user, change, password)
        await self._write(Update, _USER_PREFIX + user.name, auth_json.encode_user(user))
        log.info("updated user", user=_for_log(user.name))
        return user

    async def delete_user(self, name: bytes) -> None:
        """Remove a user; root only while auth is off."""
        if self._accounts.enabled and name == auth_model.ROOT:
            raise AuthError(403, b"auth: Cannot delete root user while auth is enabled.")
        if not await self._write(Delete, _USER_PREFIX + name, unless=KEY_NOT_FOUND):
            raise AuthError(404, b"auth: User %b does not exist" % name)
        log.info("deleted user", user=_for_log(name))

    async def create_role(self, role: auth_model.Role) -> None:
        _check_not_root(role.name)
        stored = auth_json.encode_role(role)
        if not await self._write(Create, _ROLE_PREFIX + role.name, stored, unless=KEY_EXISTS):
            raise AuthError(409, b"auth: Role %b already exists." % role.name)
        log.info("created role", role=_for_log(role.name))

    async def update_role(self, change: auth_model.Role) -> auth_model.Role:
        """Grant and revoke permissions."""
        _check_not_root(change.name)
        await self._backend.caught_up()
        role = auth_model.apply_role_change(self._accounts.require_role(change.name), change)
        await self._write(Update, _ROLE_PREFIX + role.name, auth_json.encode_role(role))
        log.info("updated role", role=_for_log(role.name))
        return role

    async def delete_role(self, name: bytes) -> None:
        """Remove a role; users keep its name."""
        _check_not_root(name)
        if not await self._write(Delete, _ROLE_PREFIX + name, unless=KEY_NOT_FOUND):
            raise AuthError(404, b"auth: Role %b doesn't exist." % name)
        log.info("deleted role", role=_for_log(name))

    async def enable(self) -> None:
        """Switch auth on; the guest may do all, unless their role says otherwise."""
        if self._accounts.enabled:
            raise AuthError(409, b"auth: already enabled")
        await self._backend.caught_up()
        if self._accounts.user(auth_model.ROOT) is None:
            raise AuthError(409, b"auth: No root user available, please create one")
        if self._accounts.role(auth_model.GUEST) is None:
            await self.create_role(auth_model.GUEST_ROLE)
        await self._write(Update, auth_store.ENABLED_PATH, b"true")
        log.info("enabled auth")

    async def disable(self) -> None:
        if not self._accounts.enabled:
            raise AuthError(409, b"auth: already disabled")
        await self._write(Update, auth_store.ENABLED_PATH, b"false")
        log.info("disabled auth")

    async def _write(self, kind: Callable[..., Command], *fields: bytes, unless: int = 0) -> bool:
        """Have a command carried out; False if it is refused with the code `unless`.

        As in etcd, the first write of a run makes the directories and the switch.
        """
        if not self._prepared:
            now = time.time_ns()
            for path in (auth_store.AUTH_PATH, auth_store.USERS_PATH, auth_store.ROLES_PATH):
                await self._execute(Create(now, path, b"", directory=True), KEY_EXISTS)
            await self._execute(Create(now, auth_store.ENABLED_PATH, b"false"), KEY_EXISTS)
            self._prepared = True
        return await self._execute(kind(time.time_ns(), *fields), unless)

    async def _execute(self, command: Command, unless: int) -> bool:
        try:
            await await_callback(partial(self._backend.do, command))
        except StoreError as error:
            if error.code != unless:
                raise
            return False
        return True


def _check_not_root(role: bytes) -> None:
    if role == auth_model.ROOT:
        raise AuthError(403, b"auth: Cannot modify role root: is root role.")


def _for_log(name: bytes) -> str:
    return name.decode("utf-8", "replace")
