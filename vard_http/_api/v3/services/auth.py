"""The Auth service: logins, users and roles (v3 contract 6).

Passwords are hashed and verified in threads before anything is proposed, so the log never contains
a plaintext password. The changes themselves are applied by `AuthStore`.
"""

import asyncio
from base64 import b64decode
from functools import partial
from typing import Any, Final

from vard_http._api.common.passwords import NO_HASH, PasswordChecker, as_v3_user
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.rpc.calls import (
    Call,
    as_same_user,
    call_locally,
)
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService
from vard_http._config.claim import Claim
from vard_http._listener.addresses import host_of
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import ResponseHeader
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.auth.auth_store import (
    ROOT,
)
from vard_http._statemachine.mvcc.errors import (
    AUTH_DISABLED,
    AUTH_FAILED,
    INVALID_ARGUMENT,
    INVALID_MANAGEMENT,
    NO_PASSWORD,
    OLD_REVISION,
    PERMISSION_NOT_GRANTED,
    TOO_MANY_REQUESTS,
    Status,
    StatusError,
)
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import StoreError
from vard_http._statemachine.v2.auth_model import ACCEPTED_BCRYPT_HASH
from vard_http._util.futures import shielded
from vard_http._util.randomness import secure_rng

_BCRYPT_PREFIX: Final = "$2"

_TOKEN_INDEX: Final = 1
"""etcd waits for the log index in a token before it rejects it, and a restore resets its log.

With the real index, which no member here reads, clients would hang after a move to etcd.
"""

_END_OF_KEYSPACE: Final = b"\0"
"""This `range_end` means that a range has no end."""

_ALL_KEYS: Final = pb.Permission(permType=pb.PermissionType.READWRITE, range_end=_END_OF_KEYSPACE)

_ALWAYS_ACCEPTED_COST: Final = 14
"""Verifying a hash takes a second at this cost, and twice as long with each further step."""

_UNUSABLE_HASH: Final = Status(
    INVALID_ARGUMENT,
    "auth: hashedPassword is not a bcrypt hash with a cost from 4 to 14, or to --bcrypt-cost",
)

_UNKNOWN_PASSWORD_BYTES: Final = 32
"""A user who is added without a password gets a random one of this size, which nobody learns."""

_NO_NEW_PASSWORD: Final = Status(INVALID_ARGUMENT, "auth: the new password is empty")


class AuthService(RpcService):
    name = "etcdserverpb.Auth"

    def __init__(
        self,
        authorizer: Authorizer,
        executor: RequestExecutor,
        passwords: PasswordChecker,
        claim: Claim,
    ) -> None:
        self._authorizer = authorizer
        self._executor = executor
        self._passwords = passwords
        self._claim = claim

    @Rpc("AuthEnable", pb.AuthEnableRequest, "auth/enable", Allow.PER_REQUEST)
    @Rpc("AuthDisable", pb.AuthDisableRequest, "auth/disable", Allow.PER_REQUEST)
    @Rpc("UserDelete", pb.AuthUserDeleteRequest, "auth/user/delete", Allow.PER_REQUEST)
    @Rpc("UserGrantRole", pb.AuthUserGrantRoleRequest, "auth/user/grant", Allow.PER_REQUEST)
    @Rpc("UserRevokeRole", pb.AuthUserRevokeRoleRequest, "auth/user/revoke", Allow.PER_REQUEST)
    @Rpc("RoleAdd", pb.AuthRoleAddRequest, "auth/role/add", Allow.PER_REQUEST)
    @Rpc("RoleDelete", pb.AuthRoleDeleteRequest, "auth/role/delete", Allow.PER_REQUEST)
    @Rpc(
        "RoleRevokePermission",
        pb.AuthRoleRevokePermissionRequest,
        "auth/role/revoke",
        Allow.PER_REQUEST,
    )
    def write(self, call: Call, request: Message) -> None:
        """Serves the changes that enter the log as they are."""
        self._executor.propose(call, request)

    @Rpc(
        "AuthStatus",
        pb.AuthStatusRequest,
        "auth/status",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
    )
    @Rpc(
        "UserGet",
        pb.AuthUserGetRequest,
        "auth/user/get",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
    )
    @Rpc("UserList", pb.AuthUserListRequest, "auth/user/list", Allow.PER_REQUEST)
    @Rpc(
        "RoleGet",
        pb.AuthRoleGetRequest,
        "auth/role/get",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
    )
    @Rpc("RoleList", pb.AuthRoleListRequest, "auth/role/list", Allow.PER_REQUEST)
    def read(self, call: Call, request: Message) -> None:
        """Serves a request that reads users or roles."""

        def query(store: MvccStore) -> pb.Headed:
            response = store.execute_auth(request)
            gets_root = isinstance(request, pb.AuthRoleGetRequest) and request.role == ROOT
            if gets_root and self._claim.root_role_lists_all_keys:
                return pb.AuthRoleGetResponse(header=response.header, perm=[_ALL_KEYS])
            return response

        self._executor.read(call, request, query, serializable=False)

    @Rpc(
        "RoleGrantPermission",
        pb.AuthRoleGrantPermissionRequest,
        "auth/role/grant",
        Allow.PER_REQUEST,
    )
    async def grant_permission(self, call: Call, request: pb.AuthRoleGrantPermissionRequest) -> Any:
        """Serves RoleGrantPermission. Some claimed versions reject a range without keys."""
        await self._authorizer.authorize(call, request)
        is_empty = request.perm is not None and _covers_no_key(request.perm)
        if is_empty and self._claim.rejects_empty_permission_range:
            raise INVALID_MANAGEMENT.error()
        response = await call_locally(call, self._executor.propose, request)
        assert request.perm is not None  # The store has accepted it.
        if self._executor.local_store.auth.grants_more_than(request.name, request.perm):
            # A client that leaves must not interrupt this.
            return await shielded(asyncio.create_task(self._replace_permission(call, request)))
        return response

    async def _replace_permission(
        self, call: Call, request: pb.AuthRoleGrantPermissionRequest
    ) -> Any:
        """Leaves the role no further rights on exactly the range of a granted permission.

        As in etcd, the store may keep the old permission beside the new one. Changing that would
        make releases apply an entry differently, so the range is revoked and granted again.
        """
        assert request.perm is not None
        revocation = pb.AuthRoleRevokePermissionRequest(
            role=request.name, key=request.perm.key, range_end=request.perm.range_end
        )
        # Each change of the accounts invalidates the client's JWT.
        try:
            await as_same_user(call).run(self._executor.propose, revocation)
        except StatusError as error:
            # A concurrent request may have revoked the range already.
            if error.status != PERMISSION_NOT_GRANTED:
                raise
        response = await as_same_user(call).run(self._executor.propose, request)
        if self._executor.local_store.auth.grants_more_than(request.name, request.perm):
            raise OLD_REVISION.error()  # A concurrent request has granted another right.
        return response

    @Rpc("UserAdd", pb.AuthUserAddRequest, "auth/user/add", Allow.PER_REQUEST)
    @Rpc(
        "UserChangePassword",
        pb.AuthUserChangePasswordRequest,
        "auth/user/changepw",
        Allow.PER_REQUEST,
    )
    async def set_password(self, call: Call, request: Any) -> Any:
        """Serves UserAdd and UserChangePassword, proposing only the bare bcrypt hash.

        Members store what the entry holds, so all input forms are resolved here.
        """
        await self._authorizer.authorize(call, request)
        options = getattr(request, "options", None)  # Only UserAdd has options.
        if options is not None and options.no_password:
            request.hashedPassword = ""
        elif request.name:  # The store rejects an empty name, so hashing would be wasted.
            is_new_user = isinstance(request, pb.AuthUserAddRequest)
            if is_new_user and not (request.password or request.hashedPassword):
                # etcd would let anybody log in. With `no_password`, the user could never get one.
                request.password = secure_rng.randbytes(_UNKNOWN_PASSWORD_BYTES).hex()
            request.hashedPassword = await self._hash_of(request.password, request.hashedPassword)
        request.password = ""
        return await call_locally(call, self._executor.propose, request)

    async def _hash_of(self, password: str, hashed: str) -> str:
        """Returns the hash to store, given a request's two password fields. Raises StatusError.

        A bare hash takes precedence over `password`, because `vard-http import` sends both. etcd's
        form, a base64-encoded hash, is used only if there is no password.
        """
        if not (password or hashed):
            raise _NO_NEW_PASSWORD.error()
        if self._is_usable(hashed):
            return hashed
        if password:
            return (await self._passwords.hash(_to_bytes(password))).decode()
        if hashed.startswith(_BCRYPT_PREFIX):
            raise _UNUSABLE_HASH.error()
        try:
            # Go's base64 decoder ignores line breaks.
            decoded = b64decode(hashed.replace("\r", "").replace("\n", ""), validate=True)
        except ValueError:
            raise NO_PASSWORD.error() from None  # etcd sends this status for invalid base64.
        bare_hash = decoded.decode("latin-1")
        if not self._is_usable(bare_hash):
            raise _UNUSABLE_HASH.error()
        return bare_hash

    def _is_usable(self, hashed: str) -> bool:
        match = ACCEPTED_BCRYPT_HASH.fullmatch(hashed)
        max_cost = max(_ALWAYS_ACCEPTED_COST, self._passwords.cost)
        return match is not None and int(match[1]) <= max_cost

    @Rpc(
        "Authenticate",
        pb.AuthenticateRequest,
        "auth/authenticate",
        Allow.ANYONE,
        on_standby=OnStandby.SERVE,
    )
    async def authenticate(self, call: Call, request: pb.AuthenticateRequest) -> Any:
        """Verifies a password, and proposes the login so that all members learn its token."""
        store = await self._executor.current_store()
        # Clients send a login without a name to learn whether v3 has its own authentication.
        if request.name and self._authorizer.needs_v2_root():
            return await self._authenticate_v2_root(call, request)
        if not store.auth.enabled:
            raise AUTH_DISABLED.error()
        user = store.auth.users.get(request.name)
        if user is not None and user.options is not None and user.options.no_password:
            raise NO_PASSWORD.error()
        # An unknown user is verified too, so that timing does not reveal which users exist.
        stored_hash = NO_HASH if user is None else user.password
        account = as_v3_user(_to_bytes(request.name), stored_hash)
        password = _to_bytes(request.password)
        host = host_of(call.peer)
        try:
            if not await self._passwords.verify(account, password, host):
                raise AUTH_FAILED.error()
            await self._authorizer.v2_root.note_v3_login(request.name, password, stored_hash, host)
        except StoreError:
            raise TOO_MANY_REQUESTS.error() from None
        token = self._authorizer.tokens.make((request.name, store.auth.revision), _TOKEN_INDEX)
        session = pb.Session(name=request.name, token=token, hashedPassword=stored_hash)
        return await call_locally(call, self._executor.propose, session)

    async def _authenticate_v2_root(self, call: Call, request: pb.AuthenticateRequest) -> Any:
        name, password = _to_bytes(request.name), _to_bytes(request.password)
        try:
            token = await self._authorizer.v2_root.log_in(name, password, host_of(call.peer))
        except StoreError:
            raise TOO_MANY_REQUESTS.error() from None

        def query(store: MvccStore) -> pb.Headed:
            header = ResponseHeader(revision=store.revisions.revision)
            return pb.AuthenticateResponse(header=header, token=token)

        read = partial(self._executor.read, query=query, serializable=True)
        return await call_locally(call, read, pb.Session())


def _covers_no_key(permission: pb.Permission) -> bool:
    """Returns whether a permission has no key, or a range that does not end after its key."""
    if permission.range_end in (b"", _END_OF_KEYSPACE):
        return not permission.key
    return not permission.key or permission.range_end <= permission.key


def _to_bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
