"""v2's clients as users of the etcd behind, who may do by v2 what they may do by v3.

A name and its password are proved there once. The token that comes for them is kept, the password
is not. Who shows no name may do what the role `guest` allows, if there is one.
"""

import asyncio
import time
from base64 import b64decode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import copy
from hashlib import blake2b
from secrets import token_bytes
from typing import Any, Final, NamedTuple

from vard_http.client import ClientError
from vard_http.client.v3.messages import INVALID_ARGUMENT, Refused
from vard_http.replica import ServerReplica
from vard_http.v2.api import auth as endpoints
from vard_http.v2.api.admin_access import require_v2_root
from vard_http.v2.api.authorizer import Credentials, KeysAuthorizer
from vard_http.v2.api.backend import Backend
from vard_http.v2.api.execution import Respond, StartWatch
from vard_http.v2.api.keys import KeysRequest, Operation, Watch
from vard_http.v2.api.passwords import put_bounded
from vard_http.v2.api.request import (
    Request,
    Response,
    message_response,
    method_not_allowed,
    not_found,
)
from vard_http.v2.api.service import Service
from vard_http.v2.on_v3.backend import GatewayBackend, to_v2_error, unauthorized_error
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.store import Store, StoreError, auth_store, errors
from vard_http.v3.mvcc.permissions import RangeSet, UserPermissions
from vard_http.v3.pb import administration as pb

IDENTITY_CACHE_SECONDS: Final = 5.0
"""So old may be what is known of a user's rights."""

IDENTITY_CACHE_ENTRIES: Final = 4096
"""Senders who are remembered, wrong passwords too."""


class UpstreamIdentity(NamedTuple):
    """Who sends a request; `name` is empty for role guest, `rights` are None if all is allowed."""

    name: bytes
    roles: Sequence[str]
    rights: UserPermissions | None
    token: str | None = None
    """None: who it is was proved by other means, and the gateway asks in its own name."""


class UpstreamAuthorizer(KeysAuthorizer):
    """Knows senders by the users of the etcd behind."""

    def __init__(self, following: UpstreamWatcher, accounts: auth_store.Accounts) -> None:
        super().__init__(accounts)
        self._following = following
        self._key = token_bytes(32)
        self._known: dict[bytes, tuple[float, asyncio.Future[UpstreamIdentity | None]]] = {}
        """By a keyed digest of what they show: until when it holds, and who they are."""

    async def authenticate(self, credentials: Credentials) -> auth_store.User | None:
        try:
            found = await self.identify(credentials)
        except ClientError as error:
            raise StoreError(errors.RAFT_INTERNAL, str(error).encode(), 0) from error
        if found is None or not found.name:
            return None
        return auth_store.User(found.name, b"", tuple(role.encode() for role in found.roles))

    async def identify(self, credentials: Credentials) -> UpstreamIdentity | None:
        """The sender; None for a wrong password, or if there is no `guest`. Raises ClientError."""
        shown = credentials.authorization or b"\0".join((b"", *credentials.peer_names))
        digest, now = blake2b(shown, key=self._key).digest(), time.monotonic()
        until, told = self._known.get(digest, (0.0, None))
        if told is None or until < now:
            before = told.result() if told and told.done() and not told.exception() else None
            told = asyncio.ensure_future(self._ask(credentials, before))
            put_bounded(
                self._known, digest, (now + IDENTITY_CACHE_SECONDS, told), IDENTITY_CACHE_ENTRIES
            )
        try:
            return await asyncio.shield(told)
        except ClientError:
            self._known.pop(digest, None)
            raise

    async def _ask(
        self, credentials: Credentials, before: UpstreamIdentity | None
    ) -> UpstreamIdentity | None:
        if credentials.authorization:
            return await self._proved(credentials, before)
        for name in credentials.peer_names:
            with suppress(Refused):  # there is no such user, or the gateway may not ask
                return await self._with_rights(name, None)
        with suppress(Refused):
            guest = auth_store.GUEST.decode()
            return UpstreamIdentity(
                b"", (guest,), UserPermissions(await self.permissions(guest, None))
            )
        return None

    async def _proved(
        self, credentials: Credentials, before: UpstreamIdentity | None
    ) -> UpstreamIdentity | None:
        if before is not None:
            with suppress(Refused):  # the token has ended, as by another password
                return await self._with_rights(before.name, before.token)
        try:
            shown = auth_store.parse_basic_auth(credentials.authorization) or ()
            name, password = (text.decode() for text in shown)
            ask = self._following.call
            token = (await ask("auth/authenticate", "", name=name, password=password))["token"]
        except ValueError:
            return None
        except Refused as refusal:
            if refusal.code != INVALID_ARGUMENT:
                raise
            return None
        return await self._with_rights(name.encode(), token)

    async def _with_rights(self, name: bytes, token: str | None) -> UpstreamIdentity:
        """Raises Refused if there is no such user."""
        ask = self._following.call
        roles = (await ask("auth/user/get", token, name=name.decode())).get("roles", ())
        if auth_store.ROOT.decode() in roles:
            return UpstreamIdentity(name, roles, None, token)
        found = [one for role in roles for one in await self.permissions(role, token)]
        return UpstreamIdentity(name, roles, UserPermissions(found), token)

    async def permissions(self, role: str, token: str | None) -> list[pb.Permission]:
        """What a role allows, in the name of who has `token`. Raises ClientError."""
        answer: Mapping[str, Any] = await self._following.call("auth/role/get", token, role=role)
        return [
            pb.Permission(
                permType=pb.PermissionType[one.get("permType", "READ")],
                key=b64decode(one.get("key", "")),
                range_end=b64decode(one.get("range_end", "")),
            )
            for one in answer.get("perm", ())
        ]

    async def accounts_for(self, credentials: Credentials) -> auth_store.Accounts:
        """All users and roles as v2 would have them, for root. Raises ClientError."""
        sender = await self.identify(credentials) if self.accounts.enabled else None
        token, ask, store = sender and sender.token, self._following.call, Store()
        roles = set((await ask("auth/role/list", token)).get("roles", ())) - {
            auth_store.ROOT.decode()
        }
        for role in filter(_has_path, roles):
            found, name = await self.permissions(role, token), role.encode()
            read, write = (
                tuple(filter(None, (self._pattern(one) for one in found if one.permType != other)))
                for other in (pb.PermissionType.WRITE, pb.PermissionType.READ)
            )
            shown = auth_store.encode_role(
                auth_store.Role(name, auth_store.Permissions(read, write))
            )
            store.set(b"%b/%b" % (auth_store.ROLES_PATH, name), shown, now=0)
        for user in filter(_has_path, (await ask("auth/user/list", token)).get("users", ())):
            roles = (await ask("auth/user/get", token, name=user)).get("roles", ())
            name = user.encode()
            shown = auth_store.encode_user(
                auth_store.User(name, b"", tuple(role.encode() for role in roles))
            )
            store.set(b"%b/%b" % (auth_store.USERS_PATH, name), shown, now=0)
        return auth_store.Accounts(store)

    def _pattern(self, permission: pb.Permission) -> bytes | None:
        """Of v2's keys; None where no pattern says the same."""
        prefix, (key, end) = self._following.prefix, (permission.key, permission.range_end)
        if RangeSet([(key, end)]).covers(prefix + b"/", prefix + b"0"):
            return b"/*"
        is_prefix = bool(key and end) and end == key[:-1] + bytes([min(key[-1] + 1, 255)])
        if not key.startswith(prefix + b"/") or (end and not is_prefix):
            return None
        return key[len(prefix) :] + b"*" * is_prefix


def _has_path(name: str) -> bool:
    """Whether v2, for which users and roles are files, can have one of this name."""
    return "/" not in name


PREFIX: Final = b"/v2/auth"

_ELSEWHERE: Final = "users and roles are those of the v3 API: change them there, as by etcdctl"


class GatewayService(Service):
    """The v2 API on `keys`; `backend`, which has them too, and the rest are for Service."""

    def __init__(
        self, keys: GatewayBackend, backend: Backend, replica: ServerReplica | None, **options: Any
    ) -> None:
        super().__init__(backend, replica, **options)
        self._keys = keys
        self.authorizer = self.users = UpstreamAuthorizer(keys.upstream, keys.accounts)
        self.mount(PREFIX, _answer)

    def _authorize_and_execute(
        self,
        asked: KeysRequest,
        operation: Operation,
        credentials: Credentials,
        respond: Respond,
        watch: StartWatch,
    ) -> None:
        async def work() -> None:
            try:
                sender = await self.users.identify(credentials)
                if sender is None:
                    raise unauthorized_error()
                allowed = copy(self)
                if sender.rights is not None:
                    allowed.backend = limited = self._keys.restricted_to(sender.rights)
                    if isinstance(operation, Watch):
                        limited.check_access(operation.path, recursive=operation.recursive)
                by = self.authorizer.author(credentials)
                allowed._execute(asked.method, operation, by, respond, watch)
            except (ClientError, StoreError) as error:
                respond(self.error_response(to_v2_error(error)))

        self._keys.spawn(work())


async def _answer(service: Service, request: Request) -> Response:
    """GET /v2/auth/…: users and roles, as far as v2 has words for what they may do."""
    assert isinstance(service, GatewayService)
    if request.method == b"OPTIONS":
        return Response(200, ())
    if request.method in (b"PUT", b"DELETE"):
        return message_response(403, _ELSEWHERE)
    if request.path == PREFIX + b"/enable":
        if request.method != b"GET":
            return method_not_allowed(b"GET,PUT,DELETE")
        return await endpoints.enable(service, request)
    kind = request.path[len(PREFIX) :].split(b"/")[1:2]
    if kind not in ([b"users"], [b"roles"]):
        return not_found()
    if refused := await require_v2_root(service, request):
        return refused
    shown = copy(service)
    shown.authorizer = copy(service.authorizer)
    try:
        shown.authorizer.accounts = await service.users.accounts_for(request.credentials)
    except ClientError as error:
        return message_response(500, str(error))
    return await (endpoints.users if kind == [b"users"] else endpoints.roles)(shown, request)
