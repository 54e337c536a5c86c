"""Decides what the caller of a report may see.

v2 and v3 have separate users, so each API is decided by itself. If it is open, and for root,
everything is visible. Other users see their own requests, and the keys that they may read.
"""

from bisect import bisect_right
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from http import HTTPStatus
from typing import Final

from vard_http._api.common.accounting.model import Scope, Visibility
from vard_http._api.common.accounting.prefixes import end_of
from vard_http._api.common.request import Request, Response
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import TOKEN_HEADER, require_administrator, v3_caller
from vard_http._monitoring.reports.v2_access import ReadAccess, read_access_for, store_path
from vard_http._statemachine.mvcc.auth.auth_store import ROOT, AuthStore
from vard_http._statemachine.mvcc.keys.key_index import KeyRange
from vard_http._statemachine.v2 import Directory, Node
from vard_http._statemachine.v2.auth_model import ROOT as V2_ROOT
from vard_http._statemachine.v2.snapshot import StoreSnapshot
from vard_http._statemachine.v2.tree import find

TOO_MANY_PASSWORDS: Final = "Too many passwords wait for a check"

_ALL: Final = Visibility("all")
_NONE: Final = Visibility("none")


class Rejected(Exception):
    """The request gets an error response with this status and message."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


def _unauthorized() -> Rejected:
    return Rejected(HTTPStatus.UNAUTHORIZED, "Insufficient credentials")


def _permissions_changed() -> Rejected:
    return Rejected(HTTPStatus.SERVICE_UNAVAILABLE, "The permissions have changed: try again")


async def scope_of(service: Service, request: Request) -> Scope:
    """Returns whose requests the caller may see. Raises Rejected, or StoreError when overloaded."""
    auth = service.replica.mvcc.auth
    scope: Scope = {
        "v2": await _v2_visibility(service, request),
        "v3": await _v3_visibility(service, request, auth),
    }
    if all(visibility is _NONE for visibility in scope.values()):
        raise _unauthorized()
    # Wrong credentials are an error even if the other API needs none.
    has_credentials = request.credentials.authorization or TOKEN_HEADER in request.headers
    is_known = any(visibility.user for visibility in scope.values())
    has_auth = auth.enabled or (service.v2 and scope["v2"] is _NONE)
    if has_credentials and has_auth and not is_known:
        raise _unauthorized()
    return scope


async def _v2_visibility(service: Service, request: Request) -> Visibility:
    if not service.v2:
        return _NONE
    if not service.v2_api.authorizer.is_required:
        return _ALL
    user = await service.v2_api.authorizer.authenticate(request.credentials)
    if user is None:
        return _NONE
    name = user.name.decode("utf-8", "backslashreplace")
    return Visibility("all" if V2_ROOT in (user.roles or ()) else "own", name)


async def _v3_visibility(service: Service, request: Request, auth: AuthStore) -> Visibility:
    if not auth.enabled:
        return _ALL if await _may_use_v3_without_users(service, request) else _NONE
    name = await v3_caller(service.v2_api, request, auth)
    user = auth.users.get(name)
    if user is None:
        return _NONE
    text = name.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
    return Visibility("all" if ROOT in user.roles else "own", text)


async def _may_use_v3_without_users(service: Service, request: Request) -> bool:
    """Returns False if only v2 has auth, and the caller is not its root."""
    needs_v2_root = service.replica.protection.v3_needs_v2_root()
    return not needs_v2_root or await service.v2_api.authorizer.is_root(request.credentials)


@asynccontextmanager
async def readable_ranges(
    service: Service, request: Request, prefix: bytes
) -> AsyncIterator[tuple[list[KeyRange], bool]]:
    """Yields the ranges of v3 keys below `prefix` that the caller may read, in order.

    It also yields whether that is less than the whole prefix. Raises Rejected or StoreError. The
    store changes while the block reads it, so the permissions are checked again at its end.
    """
    # No key is empty, so a zero byte is the smallest one.
    whole = (prefix or b"\0", end_of(prefix))
    auth = service.replica.mvcc.auth
    name = await v3_caller(service.v2_api, request, auth, for_keys=True) if auth.enabled else ""
    if not await _may_use_v3_without_users(service, request):
        raise _unauthorized()
    ranges = _readable_within(service, name, whole)
    yield ranges, ranges != [whole]
    if not await _may_use_v3_without_users(service, request):
        raise _unauthorized()
    if _readable_within(service, name, whole) != ranges:
        raise _permissions_changed()


def _readable_within(service: Service, name: str, whole: KeyRange) -> list[KeyRange]:
    """Returns the parts of `whole` that a user may read now. Raises Rejected."""
    auth = service.replica.mvcc.auth
    if not auth.enabled:
        return [whole]
    if name not in auth.users:
        raise _unauthorized()
    if ROOT in auth.users[name].roles:
        return [whole]
    return auth.permissions_of_user(name).readable_within(*whole)


@asynccontextmanager
async def readable_v2_keys(
    service: Service, request: Request, key: bytes, turn: AbstractAsyncContextManager[None]
) -> AsyncIterator[tuple[StoreSnapshot, ReadAccess, bool]]:
    """Waits for `turn`, and yields the frozen store with the caller's access to a clean path in it.

    It also yields whether the caller may list hidden keys there. Raises Rejected or StoreError.
    Like `readable_ranges`, it checks again at the end of the block.
    """
    store = service.v2_api.store
    # A caller without any access must not wait for a turn.
    await _v2_rights(service, request, key, store.peek(store_path(key)))
    async with turn:
        state = store.freeze()
        found = find(state.root, store_path(key))
        rights = await _v2_rights(service, request, key, found)
        yield state, *rights
    if await _v2_rights(service, request, key, found) != rights:
        raise _permissions_changed()


async def _v2_rights(
    service: Service, request: Request, key: bytes, found: Node | Directory | None
) -> tuple[ReadAccess, bool]:
    # The permission /shop/* covers all of the directory /shop, but not a key of that name.
    is_file = isinstance(found, Node)
    path = key if is_file else key.rstrip(b"/") + b"/"
    access = await read_access_for(service, request, path, recursive=not is_file)
    if isinstance(access, Response):
        if access.status == HTTPStatus.UNAUTHORIZED:
            raise _unauthorized()
        raise Rejected(HTTPStatus.SERVICE_UNAVAILABLE, TOO_MANY_PASSWORDS)
    # A hidden name can be a secret, so it needs the permission for a backup.
    denial = await require_administrator(service.v2_api, request, even_with_auth_off=True)
    return access, denial is None


def is_within(key: bytes, ranges: list[KeyRange]) -> bool:
    """Returns whether one of `ranges`, which must be in order, contains `key`."""
    following = bisect_right(ranges, key, key=lambda key_range: key_range[0])
    if not following:
        return False
    _, end = ranges[following - 1]
    return end is None or key < end
