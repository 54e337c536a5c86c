"""Authenticates v2 clients as users of the upstream v3 store, with their permissions.

A name and password are verified by the upstream once. The resulting token is cached, but the
password is not. A client without credentials gets the role `guest`, if that exists.

A member with `--v2-data` may still have auth enabled in its separate v2 store. While v3 has none,
it serves no v2 keys, because everybody would get them.
"""

import asyncio
from base64 import b64decode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from vard_http._api.common import basic_auth
from vard_http._api.common.passwords import put_bounded
from vard_http._api.common.request import (
    Credentials,
    Request,
    Response,
    message_response,
    method_not_allowed,
    not_found,
)
from vard_http._api.common.route_table import ANY_METHOD, Route
from vard_http._api.http.service import Service, on_v2
from vard_http._api.v2 import auth as endpoints
from vard_http._api.v2.authorizer import KeysAuthorizer
from vard_http._api.v2.backend import Backend
from vard_http._api.v2.execution import StartWatch
from vard_http._api.v2.keys import KeysRequest, Operation, Watch
from vard_http._api.v2.metering import MeteredRequest
from vard_http._api.v2.service import V2Service
from vard_http._api.v2_gateway.backend import GatewayBackend, to_v2_error, unauthorized_error
from vard_http._api.v2_gateway.layout import subtree_end
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._protobuf import administration as pb
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.auth.permissions import RangeSet, UserPermissions
from vard_http._statemachine.v2 import (
    Store,
    StoreError,
    auth_json,
    auth_model,
    auth_store,
    errors,
)
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http._util.randomness import secure_rng
from vard_http.client import ClientError
from vard_http.client.v3.messages import INVALID_ARGUMENT, Refused

log = Logger("gateway")

IDENTITY_CACHE_SECONDS: Final = 5.0
"""A user's cached permissions may be this old."""

IDENTITY_CACHE_ENTRIES: Final = 4096
"""Limits the cached identities, including the entries for wrong passwords."""


ONLY_V2_AUTH: Final = (
    "v2 is not served: its auth is enabled, but with --v2-data only v3's users apply, and v3's auth"
    " is disabled. Enable that with `vardctl auth setup`, or start all members with --v2-data=own"
    " and disable v2's auth before you return to this setting"
)


def has_only_v2_auth(replica: ServerReplica) -> bool:
    """Returns whether auth is enabled in a member's separate v2 store, but not in v3."""
    return not replica.mvcc.auth.enabled and replica.store.auth_enabled()


class UpstreamIdentity(NamedTuple):
    """Describes an authenticated client.

    `name` is empty for a guest. `rights` is None if everything is allowed.
    """

    name: bytes
    roles: Sequence[str]
    rights: UserPermissions | None
    token: str | None = None
    """A client without a password has no token; the gateway then calls in its own name."""


class UpstreamAuthorizer(KeysAuthorizer):
    """Looks up clients among the upstream's users. `replica` is the member, if there is one."""

    def __init__(
        self,
        upstream: UpstreamWatcher,
        accounts: auth_store.Accounts,
        replica: ServerReplica | None = None,
    ) -> None:
        super().__init__(accounts)
        self._replica = replica
        self._former = KeysAuthorizer(auth_store.Accounts(replica.store)) if replica else None
        """Knows the users of the separate v2 store."""
        self._upstream = upstream
        self._digest_key = secure_rng.randbytes(32)
        self._cache: dict[bytes, tuple[float, asyncio.Future[UpstreamIdentity | None]]] = {}
        """Maps a keyed digest of the credentials to an expiry time and the lookup's future."""

    @property
    def refuses_service(self) -> bool:
        return self._replica is not None and has_only_v2_auth(self._replica)

    async def authenticate(self, credentials: Credentials) -> auth_model.User | None:
        """Returns the client as a v2 user, or None for a guest or a wrong password."""
        if self._former is not None and self.refuses_service:
            # Backups and membership changes remain possible, and reserved for v2's root.
            return await self._former.authenticate(credentials)
        try:
            identity = await self.identify(credentials)
        except ClientError as error:
            raise StoreError(errors.RAFT_INTERNAL, str(error).encode(), 0) from error
        if identity is None or not identity.name:
            return None
        return auth_model.User(identity.name, b"", tuple(role.encode() for role in identity.roles))

    async def identify(self, credentials: Credentials) -> UpstreamIdentity | None:
        """Returns the client's identity. Raises ClientError.

        The result is None for a wrong password, and for an anonymous client if there is no guest
        role.
        """
        digest = self._digest_of(credentials)
        now = clocks.monotonic()
        until, lookup = self._cache.get(digest, (0.0, None))
        if lookup is None or until < now:
            # An expired entry's token may still be valid, which saves a password check.
            lookup = asyncio.ensure_future(self._resolve(credentials, _result_of(lookup)))
            put_bounded(
                self._cache, digest, (now + IDENTITY_CACHE_SECONDS, lookup), IDENTITY_CACHE_ENTRIES
            )
        try:
            return await asyncio.shield(lookup)
        except ClientError:
            self._cache.pop(digest, None)
            raise

    def user_name(self, credentials: Credentials) -> bytes:
        """Returns the user of an authorized request. The cache knows that of a certificate."""
        if credentials.authorization or not credentials.peer_names:
            return super().user_name(credentials)
        _, lookup = self._cache.get(self._digest_of(credentials), (0.0, None))
        identity = _result_of(lookup)
        return b"" if identity is None else identity.name

    def _digest_of(self, credentials: Credentials) -> bytes:
        # The leading NUL keeps certificate names distinct from any Authorization header.
        presented = credentials.authorization or b"\0".join((b"", *credentials.peer_names))
        return blake2b(presented, key=self._digest_key).digest()

    async def _resolve(
        self, credentials: Credentials, previous: UpstreamIdentity | None
    ) -> UpstreamIdentity | None:
        """Identifies the client by its password, or else its certificate, or else as a guest."""
        if credentials.authorization:
            return await self._verify_password(credentials, previous)
        for name in credentials.peer_names:
            with suppress(Refused):  # The user does not exist, or the gateway may not read it.
                return await self._load_identity(name, None)
        with suppress(Refused):
            guest = auth_model.GUEST.decode()
            return UpstreamIdentity(
                b"", (guest,), UserPermissions(await self.permissions(guest, None))
            )
        return None

    async def _verify_password(
        self, credentials: Credentials, previous: UpstreamIdentity | None
    ) -> UpstreamIdentity | None:
        if previous is not None:
            # The token may have ended. etcd 3.4 reports one such case with status 500.
            with suppress(ClientError):
                return await self._load_identity(previous.name, previous.token)
        try:
            basic = basic_auth.parse_basic_auth(credentials.authorization) or ()
            name, password = (text.decode() for text in basic)
            call = self._upstream.call
            token = (await call("auth/authenticate", "", name=name, password=password))["token"]
        except ValueError:  # The header is malformed, or not UTF-8.
            return None
        except Refused as error:
            if error.code != INVALID_ARGUMENT:
                raise
            return None
        return await self._load_identity(name.encode(), token)

    async def _load_identity(self, name: bytes, token: str | None) -> UpstreamIdentity:
        """Loads a user's roles and permissions. Raises Refused if the user does not exist."""
        call = self._upstream.call
        roles = (await call("auth/user/get", token, name=name.decode())).get("roles", ())
        if auth_model.ROOT.decode() in roles:
            return UpstreamIdentity(name, roles, None, token)
        permissions = [
            permission
            for role in filter(_is_intact, roles)
            for permission in await self.permissions(role, token)
        ]
        return UpstreamIdentity(name, roles, UserPermissions(permissions), token)

    async def permissions(self, role: str, token: str | None) -> list[pb.Permission]:
        """Returns a role's permissions, read with `token`. Raises ClientError."""
        response: Mapping[str, Any] = await self._upstream.call("auth/role/get", token, role=role)
        return [
            pb.Permission(
                permType=pb.PermissionType[permission.get("permType", "READ")],
                key=b64decode(permission.get("key", "")),
                range_end=b64decode(permission.get("range_end", "")),
            )
            for permission in response.get("perm", ())
        ]

    async def accounts_for(self, credentials: Credentials) -> auth_store.Accounts:
        """Returns the upstream's users and roles in v2's form, for root. Raises ClientError."""
        identity = await self.identify(credentials) if self.accounts.enabled else None
        if identity is None or identity.token is None:
            return await self._read_accounts(None)
        try:
            return await self._read_accounts(identity.token)
        except ClientError:
            # The cached token may have ended, so log in again.
            identity = await self._verify_password(credentials, None)
            if identity is None:
                raise
        return await self._read_accounts(identity.token)

    async def _read_accounts(self, token: str | None) -> auth_store.Accounts:
        call = self._upstream.call
        store = Store()
        roles = set((await call("auth/role/list", token)).get("roles", ()))
        roles.discard(auth_model.ROOT.decode())  # v2 has this role built in
        for role in filter(_is_valid_v2_name, roles):
            permissions = await self.permissions(role, token)
            read = self._v2_patterns(permissions, excluded=pb.PermissionType.WRITE)
            write = self._v2_patterns(permissions, excluded=pb.PermissionType.READ)
            name = role.encode()
            value = auth_json.encode_role(
                auth_model.Role(name, auth_model.Permissions(read, write))
            )
            store.set(b"%b/%b" % (auth_store.ROLES_PATH, name), value, now=0)
        users = (await call("auth/user/list", token)).get("users", ())
        for user in filter(_is_valid_v2_name, users):
            granted = (await call("auth/user/get", token, name=user)).get("roles", ())
            name = user.encode()
            role_names = tuple(role.encode() for role in filter(_is_valid_v2_name, granted))
            value = auth_json.encode_user(auth_model.User(name, b"", role_names))
            store.set(b"%b/%b" % (auth_store.USERS_PATH, name), value, now=0)
        return auth_store.Accounts(store)

    def _v2_patterns(
        self, permissions: Sequence[pb.Permission], *, excluded: pb.PermissionType
    ) -> tuple[bytes, ...]:
        """Returns the v2 patterns of the permissions whose type is not `excluded`."""
        patterns = (self._v2_pattern(p) for p in permissions if p.permType != excluded)
        return tuple(filter(None, patterns))

    def _v2_pattern(self, permission: pb.Permission) -> bytes | None:
        """Returns the v2 key pattern for a permission, or None if no pattern is equivalent."""
        prefix = self._upstream.prefix
        key = permission.key
        end = permission.range_end
        if RangeSet([(key, end)]).covers(prefix + b"/", subtree_end(prefix)):
            return b"/*"
        # A prefix range ends at the key with its last byte incremented.
        is_prefix = bool(key and end) and end == key[:-1] + bytes([min(key[-1] + 1, 255)])
        if not key.startswith(prefix + b"/") or (end and not is_prefix):
            return None
        return key[len(prefix) :] + (b"*" if is_prefix else b"")


def _result_of(lookup: asyncio.Future[UpstreamIdentity | None] | None) -> UpstreamIdentity | None:
    """Returns the identity that a lookup has found, or None if it is running or has failed."""
    return lookup.result() if lookup and lookup.done() and not lookup.exception() else None


def _is_valid_v2_name(name: str) -> bool:
    """Returns whether v2, which stores users and roles as files, can represent this name."""
    return "/" not in name and name not in (".", "..") and _is_intact(name)


def _is_intact(name: str) -> bool:
    """Returns whether `name` has passed through JSON unchanged.

    JSON replaces bytes that are not UTF-8, after which the name cannot be looked up.
    """
    return "\N{REPLACEMENT CHARACTER}" not in name


PREFIX: Final = b"/v2/auth"

_READ_ONLY_MESSAGE: Final = (
    "users and roles belong to the v3 API: change them there, for example with etcdctl"
)


class GatewayService(Service):
    """A Service whose v2 API has the upstream's users and permissions.

    `keys` provides the per-user views. `backend`, which serves the same keys, and the other
    arguments are passed to Service.
    """

    def __init__(
        self, keys: GatewayBackend, backend: Backend, replica: ServerReplica | None, **options: Any
    ) -> None:
        self.users = UpstreamAuthorizer(keys.upstream, keys.accounts, replica)
        make_v2_api = partial(_UpstreamV2Service, keys, self.users)
        super().__init__(backend, replica, make_v2_api=make_v2_api, **options)
        self.mount(
            Route(ANY_METHOD, "/v2/auth/*", on_v2(_handle_auth), max_body=endpoints.MAX_BODY_BYTES)
        )


class _UpstreamV2Service(V2Service):
    def __init__(self, keys: GatewayBackend, users: UpstreamAuthorizer, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._keys = keys
        self.users = users
        self._is_refusing = users.refuses_service
        self.authorizer = users
        self.meter.authorizer = users

    def _authorize_and_execute(
        self,
        keys_request: KeysRequest,
        operation: Operation,
        credentials: Credentials,
        request: MeteredRequest,
        watch: StartWatch,
    ) -> None:
        was_refusing = self._is_refusing
        self._is_refusing = self.users.refuses_service
        if self._is_refusing:
            if not was_refusing:
                log.error(ONLY_V2_AUTH)
            raise StoreError(errors.UNAUTHORIZED, ONLY_V2_AUTH.encode(), 0)

        async def work() -> None:
            try:
                identity = await self.users.identify(credentials)
                if identity is None:
                    raise unauthorized_error()
                # Execute on a copy of the service whose backend enforces this user's permissions.
                allowed = copy(self)
                if identity.rights is not None:
                    allowed.backend = limited = self._keys.restricted_to(identity.rights)
                    if isinstance(operation, Watch):
                        limited.check_access(operation.path, recursive=operation.recursive)
                request.authorized_at = clocks.monotonic()
                author = self.authorizer.author(credentials)
                allowed._execute(keys_request.method, operation, author, request, watch)
            except (ClientError, StoreError) as error:
                request.respond(self.error_response(to_v2_error(error)))

        self._keys.spawn(work())


async def _handle_auth(service: V2Service, request: Request) -> Response:
    """Handles /v2/auth. It shows the users and roles, as far as v2 can express them, read-only."""
    assert isinstance(service, _UpstreamV2Service)
    if request.method in (b"PUT", b"DELETE"):
        return message_response(403, _READ_ONLY_MESSAGE)
    if request.path == PREFIX + b"/enable":
        if request.method != b"GET":
            return method_not_allowed(b"GET,PUT,DELETE")
        return await endpoints.enable(service, request)
    if service.users.refuses_service:
        return message_response(403, ONLY_V2_AUTH)
    kind = request.path[len(PREFIX) :].split(b"/")[1:2]
    if kind not in ([b"users"], [b"roles"]):
        return not_found()
    if rejection := await endpoints.authorize_collection(service, request):
        return rejection
    # Let v2's own handlers render the upstream's accounts, on a copy of the service.
    view = copy(service)
    view.authorizer = copy(service.authorizer)
    try:
        view.authorizer.accounts = await service.users.accounts_for(request.credentials)
    except ClientError as error:
        return message_response(500, str(error))
    return await (endpoints.users if kind == [b"users"] else endpoints.roles)(view, request)
