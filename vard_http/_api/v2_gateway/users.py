"""Authenticates v2 clients as users of the upstream v3 store, with their permissions.

A name and password are verified by the upstream once. The resulting token is cached, but the
password is not. A client without credentials gets the role `guest`, if that exists.

A member with `--v2-data` may still have auth enabled in its separate v2 store. While v3 has none,
it admits only the root of that store.
"""

import asyncio
from base64 import b64decode
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from vard_http._api.common import basic_auth
from vard_http._api.common.open_watches import OpenWatches
from vard_http._api.common.passwords import is_empty_password, put_bounded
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
from vard_http._api.v2.authorizer import KeyRights, KeysAuthorizer, TokenResolver, WatchRights
from vard_http._api.v2.backend import Backend
from vard_http._api.v2.execution import StartWatch
from vard_http._api.v2.keys import KeysRequest, Operation, Watch
from vard_http._api.v2.metering import MeteredRequest
from vard_http._api.v2.service import V2Service
from vard_http._api.v2_gateway.backend import GatewayBackend, to_v2_error
from vard_http._api.v2_gateway.layout import KEYS_ROOT, subtree_end
from vard_http._protobuf import administration as pb
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.mvcc.auth.permissions import RangeSet, UserPermissions
from vard_http._statemachine.mvcc.keys.key_index import KeyRange
from vard_http._statemachine.protection import (
    ALL_V2_KEYS,
    ALL_V3_KEYS,
    NO_V2_KEYS,
    Identity,
    Protection,
    v3_login,
)
from vard_http._statemachine.v2 import (
    Directory,
    Store,
    StoreError,
    auth_json,
    auth_model,
    auth_store,
    errors,
)
from vard_http._util import clocks
from vard_http._util.futures import shielded
from vard_http._util.randomness import secure_rng
from vard_http.client import ClientError
from vard_http.client.v3.messages import AUTH_NOT_ENABLED, INVALID_ARGUMENT, Refused

IDENTITY_CACHE_SECONDS: Final = 5.0
"""A user's cached permissions may be this old."""

IDENTITY_CACHE_ENTRIES: Final = 4096
"""Limits the cached identities, including the entries for wrong passwords."""


_ONLY_V2_ROOT: Final = (
    "Insufficient credentials: with --v2-data, v3's users apply. v3 has no authentication, so only"
    " v2's root is admitted. Log in as that, or run `vardctl auth setup`"
)
_ROOT_ROLES: Final = (auth_model.ROOT.decode(),)


class UpstreamIdentity(NamedTuple):
    """Describes an authenticated client.

    `name` is empty for a guest. `rights` is None if everything is allowed.
    """

    name: bytes
    roles: Sequence[str]
    rights: UserPermissions | None
    token: str | None = None
    """A client without a password has no token; the gateway then calls in its own name."""
    password_hash: bytes = b""
    """Has the stored hash of the client's password, if the accounts are in this process."""


class _UpstreamRights(NamedTuple):
    keys: GatewayBackend
    permissions: UserPermissions

    def may_watch(self, key: bytes, *, recursive: bool) -> bool:
        try:
            restricted = self.keys.restricted_to(self.permissions)
            restricted.check_access(KEYS_ROOT + key, recursive=recursive)
        except StoreError:
            return False
        return True


@dataclass
class _UpstreamKeyRights:
    """Answers for v2's paths from v3's permissions. `keys` is restricted to those."""

    keys: GatewayBackend = field(compare=False)
    readable: list[KeyRange]

    def allows(self, key: bytes, *, write: bool = False, recursive: bool = False) -> bool:
        """As in `check_access`, a directory needs the permission for its whole subtree."""
        if not self.keys.allows_range(key, b"", write):
            return False
        path = key.rstrip(b"/")
        if recursive or isinstance(self.keys.store.peek(KEYS_ROOT + path), Directory):
            return self.keys.allows_range(path + b"/", subtree_end(path), write)
        return True

    def has_readable_below(self, directory: bytes) -> bool:
        path = self.keys.upstream.prefix + directory.rstrip(b"/")
        return any(
            first < subtree_end(path) and (end is None or path + b"/" < end)
            for first, end in self.readable
        )


class UpstreamAuthorizer(KeysAuthorizer):
    """Looks up clients among the upstream's users. `replica` is the member, if there is one."""

    def __init__(
        self,
        keys: GatewayBackend,
        replica: ServerReplica | None,
        accounts: auth_store.Accounts,
        _: Protection | None,
        caller_of_token: TokenResolver,
    ) -> None:
        super().__init__(accounts, None, caller_of_token)
        self._keys = keys
        self._replica = replica
        self._former = KeysAuthorizer(auth_store.Accounts(replica.store)) if replica else None
        """Knows the users of the separate v2 store."""
        self._upstream = keys.upstream
        self._digest_key = secure_rng.randbytes(32)
        self._cache: dict[bytes, tuple[float, asyncio.Future[UpstreamIdentity | None]]] = {}
        """Maps a keyed digest of the credentials to an expiry time and the lookup's future."""

    @property
    def _has_only_v2_auth(self) -> bool:
        if self._replica is None:
            return False
        protection = self._replica.protection
        return protection.v2_accounts.enabled and not protection.v3_accounts.enabled

    @property
    def denial(self) -> str:
        return _ONLY_V2_ROOT if self._has_only_v2_auth else super().denial

    async def authenticate(self, credentials: Credentials) -> auth_model.User | None:
        """Returns the client as a v2 user, or None for a guest or a wrong password."""
        identity = await self._identify_for_v2(credentials)
        if identity is None or not identity.name:
            return None
        return auth_model.User(identity.name, b"", tuple(role.encode() for role in identity.roles))

    async def key_rights(self, credentials: Credentials) -> KeyRights:
        identity = await self._identify_for_v2(credentials)
        if identity is None:
            return NO_V2_KEYS
        if identity.rights is None:
            return ALL_V2_KEYS
        keys = self._keys.restricted_to(identity.rights)
        return _UpstreamKeyRights(keys, identity.rights.readable_within(b"", None))

    async def _identify_for_v2(self, credentials: Credentials) -> UpstreamIdentity | None:
        """Works like `identify`, but raises StoreError (300)."""
        try:
            return await self.identify(credentials)
        except ClientError as error:
            raise StoreError(errors.RAFT_INTERNAL, str(error).encode(), 0) from error

    async def identify(self, credentials: Credentials) -> UpstreamIdentity | None:
        """Returns the client's identity. Raises ClientError.

        The result is None for a wrong password, and for an anonymous client if there is no guest
        role.
        """
        if self._former is not None and self._has_only_v2_auth:
            user = await self._former.authenticate(credentials)
            if user is None or auth_model.ROOT not in (user.roles or ()):
                return None
            password_hash = user.password if credentials.authorization else b""
            return UpstreamIdentity(user.name, _ROOT_ROLES, None, None, password_hash)
        password_hash = self._stored_hash(credentials)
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
            identity = await shielded(lookup)
        except ClientError:
            self._cache.pop(digest, None)
            raise
        return identity and identity._replace(password_hash=password_hash)

    def identify_watcher(
        self, watch: Watch, credentials: Credentials, callback: Callable[[Hashable], None]
    ) -> None:
        """Also checks the permission, because a gateway's `watch_rights` does not know it."""

        async def work() -> None:
            client: Hashable = None
            with suppress(ClientError, StoreError):
                if identity := await self.identify(credentials):
                    allowed = self._keys.restricted_to(identity.rights or ALL_V3_KEYS)
                    allowed.check_access(watch.path, recursive=watch.recursive)
                    client = self.watching_client(identity, credentials)
            callback(client)

        self._keys.spawn(work())

    def watching_client(self, identity: UpstreamIdentity, credentials: Credentials) -> Hashable:
        """Returns what `watch_rights` or `recheck_watches` needs to know of a watch's client."""
        if self._replica is None:
            return Credentials(credentials.authorization, credentials.peer_names)
        if self._has_only_v2_auth:
            return Identity(v2_user=identity.name, password_hash=identity.password_hash)
        name = identity.name.decode("utf-8", "surrogateescape")
        return Identity(v3_user=name, password_hash=identity.password_hash)

    def watch_rights(self, client: Hashable) -> WatchRights:
        """Returns a client's rights on a member. A gateway learns them in `recheck_watches`."""
        if self._replica is None:
            return ALL_V2_KEYS
        assert isinstance(client, Identity)
        accounts = self._replica.mvcc.auth
        if self._has_only_v2_auth:
            return ALL_V2_KEYS if self._replica.protection.is_v2_root(client) else NO_V2_KEYS
        if not accounts.enabled or client.v3_user or client.v3_name in accounts.users:
            return _UpstreamRights(self._keys, self._replica.protection.v3_rights(client))
        guest = accounts.roles.get(auth_model.GUEST.decode())
        return _UpstreamRights(self._keys, UserPermissions(guest.keyPermission if guest else ()))

    async def recheck_watches(self, watches: OpenWatches[Hashable, WatchRights]) -> None:
        """Asks for the rights of each watch's client periodically. etcd reports no change."""
        while True:
            await asyncio.sleep(IDENTITY_CACHE_SECONDS)
            for client in watches.clients:
                with suppress(ClientError):  # Without the upstream, there are no events either.
                    watches.update(client, await self._fetch_rights(client))

    async def _fetch_rights(self, client: Hashable) -> WatchRights:
        if not self.accounts.enabled:
            return ALL_V2_KEYS
        if isinstance(client, Identity):  # The watch has begun without authentication.
            client = Credentials(b"", client.certificate_names)
        assert isinstance(client, Credentials)
        identity = await self.identify(client)
        if identity is None:
            return NO_V2_KEYS
        return _UpstreamRights(self._keys, identity.rights or ALL_V3_KEYS)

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
        # With the hash, a change of the password outdates the cached identity at once.
        known = b"%b %b" % (self._stored_hash(credentials), presented)
        return blake2b(known, key=self._digest_key).digest()

    def _stored_hash(self, credentials: Credentials) -> bytes:
        """Returns the password hash of the user whom the client names. A gateway knows none."""
        basic = basic_auth.parse_basic_auth(credentials.authorization)
        if self._replica is None or basic is None:
            return b""
        name = basic[0].decode("utf-8", "surrogateescape")
        return v3_login(self._replica.mvcc.auth, name).password_hash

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
            if is_empty_password(password.encode()):  # An etcd might accept it.
                return None
            call = self._upstream.call
            token = (await call("auth/authenticate", "", name=name, password=password))["token"]
        except ValueError:  # The header is malformed, or not UTF-8.
            return None
        except Refused as error:
            if error.code not in (INVALID_ARGUMENT, AUTH_NOT_ENABLED):
                raise
            return None
        if token.startswith("Basic "):  # The upstream has only v2's auth, and this is its root.
            return UpstreamIdentity(name.encode(), _ROOT_ROLES, None, token)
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
        super().__init__(
            backend,
            replica,
            make_authorizer=partial(UpstreamAuthorizer, keys, replica),
            make_v2_api=partial(_UpstreamV2Service, keys),
            **options,
        )
        assert isinstance(self.v2_api, _UpstreamV2Service)
        self.users = self.v2_api.users
        self.mount(
            Route(ANY_METHOD, "/v2/auth/*", on_v2(_handle_auth), max_body=endpoints.MAX_BODY_BYTES)
        )


class _UpstreamV2Service(V2Service):
    def __init__(self, keys: GatewayBackend, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._keys = keys
        assert isinstance(self.authorizer, UpstreamAuthorizer)
        self.users = self.authorizer

    def _authorize_and_execute(
        self,
        keys_request: KeysRequest,
        operation: Operation,
        credentials: Credentials,
        request: MeteredRequest,
        watch: StartWatch,
    ) -> None:
        async def work() -> None:
            try:
                identity = await self.users.identify(credentials)
                if identity is None:
                    request.respond(self.unauthorized())
                    return
                # Execute on a copy of the service whose backend enforces this user's permissions.
                allowed = copy(self)
                if identity.rights is not None:
                    allowed.backend = limited = self._keys.restricted_to(identity.rights)
                    if isinstance(operation, Watch):
                        limited.check_access(operation.path, recursive=operation.recursive)
                request.authorized_at = clocks.monotonic()
                author = author_of(identity.name, credentials.address)
                client = self.users.watching_client(identity, credentials)
                granted = operation.of(client) if isinstance(operation, Watch) else operation
                allowed._execute(keys_request.method, granted, author, request, watch)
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
