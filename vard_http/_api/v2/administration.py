"""Changes v2 users and roles through the log, in etcd's steps (v2 contract 14)."""

from collections.abc import Callable
from functools import partial
from typing import Final

from vard_http._api.common.passwords import PasswordChecker
from vard_http._api.v2.backend import Backend
from vard_http._replica import ReplicaError, await_callback
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Delete,
    StoreError,
    Update,
    auth_json,
    auth_model,
    auth_store,
)
from vard_http._statemachine.v2.auth_model import AuthError
from vard_http._statemachine.v2.errors import KEY_EXISTS, KEY_NOT_FOUND
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http._util.sizes import MAX_ACCOUNT_BYTES

_USER_PREFIX: Final = auth_store.USERS_PATH + b"/"
_ROLE_PREFIX: Final = auth_store.ROLES_PATH + b"/"

log = Logger("auth")


class AuthAdministration:
    """Creates, updates and deletes users and roles, and enables or disables auth.

    Every method raises AuthError for an invalid change, and StoreError or ReplicaError if the
    cluster fails.
    """

    def __init__(
        self, backend: Backend, accounts: auth_store.Accounts, passwords: PasswordChecker
    ) -> None:
        self._backend = backend
        self._accounts = accounts
        self._passwords = passwords
        self._directories_created = False

    async def create_or_update_user(
        self, change: auth_model.UserChange
    ) -> tuple[auth_model.User, bool]:
        """Returns the resulting user, and whether it was created."""
        try:
            await self._backend.read_barrier()
            exists = self._accounts.user(change.name) is not None
        except ReplicaError:
            exists = False  # Creating the user will fail too, and report the reason.
        if exists:
            return await self.update_user(change), False
        return await self.create_user(change), True

    async def create_user(self, change: auth_model.UserChange) -> auth_model.User:
        """Creates a user with a password and optional roles."""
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
        """Grants and revokes roles, and changes the password if one is given."""
        await self._backend.read_barrier()
        user = self._accounts.require_user(change.name)
        password = await self._passwords.hash(change.password) if change.password else None
        user = auth_model.apply_user_change(user, change, password)
        await self._write(Update, _USER_PREFIX + user.name, auth_json.encode_user(user))
        log.info("updated user", user=_for_log(user.name))
        return user

    async def delete_user(self, name: bytes) -> None:
        """Deletes a user. root can be deleted only while auth is disabled."""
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
        """Grants and revokes permissions."""
        _check_not_root(change.name)
        await self._backend.read_barrier()
        role = auth_model.apply_role_change(self._accounts.require_role(change.name), change)
        await self._write(Update, _ROLE_PREFIX + role.name, auth_json.encode_role(role))
        log.info("updated role", role=_for_log(role.name))
        return role

    async def delete_role(self, name: bytes) -> None:
        """Deletes a role. Users that have it keep its name in their list."""
        _check_not_root(name)
        if not await self._write(Delete, _ROLE_PREFIX + name, unless=KEY_NOT_FOUND):
            raise AuthError(404, b"auth: Role %b doesn't exist." % name)
        log.info("deleted role", role=_for_log(name))

    async def enable(self) -> None:
        """Enables auth. If there is no guest role, it creates one that may do everything."""
        if self._accounts.enabled:
            raise AuthError(409, b"auth: already enabled")
        await self._backend.read_barrier()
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

    async def _write(
        self, command_type: Callable[..., Command], *fields: bytes, unless: int = 0
    ) -> bool:
        """Executes a store command. Returns False if it fails with the error code `unless`.

        As in etcd, the first write after a start creates the auth directories and the `enabled`
        key.
        """
        if sum(map(len, fields)) > MAX_ACCOUNT_BYTES:
            raise AuthError(
                400, b"auth: A user or role may have %d MiB." % (MAX_ACCOUNT_BYTES >> 20)
            )
        if not self._directories_created:
            now = clocks.time_ns()
            for path in (auth_store.AUTH_PATH, auth_store.USERS_PATH, auth_store.ROLES_PATH):
                await self._execute(Create(now, path, b"", directory=True), KEY_EXISTS)
            await self._execute(Create(now, auth_store.ENABLED_PATH, b"false"), KEY_EXISTS)
            self._directories_created = True
        return await self._execute(command_type(clocks.time_ns(), *fields), unless)

    async def _execute(self, command: Command, unless: int) -> bool:
        try:
            await await_callback(partial(self._backend.propose, command))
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
