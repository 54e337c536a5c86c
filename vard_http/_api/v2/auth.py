"""Serves /v2/auth, which manages v2's users, roles and auth (v2 contract 14)."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final

from vard_http._api.common.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    method_not_allowed,
)
from vard_http._api.v2.admin_access import require_v2_root
from vard_http._api.v2.backend import STANDBY
from vard_http._api.v2.form import Form
from vard_http._api.v2.service import V2Service
from vard_http._replica import ReplicaError
from vard_http._statemachine.v2 import StoreError, auth_json, auth_model, errors, json_string

type _StatusAndBody = tuple[int, bytes]
type _ListHandler = Callable[[V2Service, Request], Awaitable[_StatusAndBody]]
type _ItemHandler = Callable[[V2Service, Request, bytes], Awaitable[_StatusAndBody]]

MAX_BODY_BYTES: Final = 1 << 20

_ITEM_METHODS: Final = (b"GET", b"PUT", b"DELETE")
_INTERNAL: Final = "Internal Server Error"


async def authorize_enable(service: V2Service, request: Request) -> Response | None:
    """Guards /v2/auth/enable. Anybody may read it, but only root may change it."""
    return None if request.method == b"GET" else await require_v2_root(service, request)


async def authorize_collection(service: V2Service, request: Request) -> Response | None:
    """Guards the users and the roles. As in etcd, the path and the method are checked first."""
    names = _item_names(request)
    if len(names) > 1:
        return message_response(400, "Invalid path")
    methods = _ITEM_METHODS if names else (b"GET",)
    if request.method not in methods:
        return method_not_allowed(b",".join(methods))
    return await require_v2_root(service, request)


def _item_names(request: Request) -> list[bytes]:
    # Skip the four parts of "/v2/auth/users", the first of which is empty.
    return request.path.rstrip(b"/").split(b"/")[4:]


async def enable(service: V2Service, request: Request) -> Response:
    """Serves /v2/auth/enable (v2 contract 14.4)."""
    enabled = service.authorizer.accounts.enabled
    if request.method == b"GET":
        body = b'{"enabled":%b}\n' % (b"true" if enabled else b"false")
        return Response(200, (CONTENT_JSON, service.cluster_id), body)
    administration = service.administration
    change = administration.enable if request.method == b"PUT" else administration.disable
    return await _build_response(service, _empty_ok(change()))


async def _serve_collection(
    list_handler: _ListHandler,
    item_handlers: Mapping[bytes, _ItemHandler],
    service: V2Service,
    request: Request,
) -> Response:
    """Serves a collection, such as /v2/auth/users, or one item in it."""
    if names := _item_names(request):
        return await _build_response(
            service, item_handlers[request.method](service, request, names[0])
        )
    return await _build_response(service, list_handler(service, request))


async def _build_response(service: V2Service, handling: Awaitable[_StatusAndBody]) -> Response:
    """Awaits a handler, and converts its result or its error to a response."""
    try:
        status, body = await handling
    except auth_model.AuthError as error:
        return message_response(error.status, error.message, service.cluster_id)
    except (StoreError, ReplicaError) as error:
        if isinstance(error, StoreError) and (
            error.code != errors.RAFT_INTERNAL or error.cause == STANDBY
        ):
            return service.error_response(error)
        return message_response(500, _INTERNAL, service.cluster_id)
    return Response(status, (CONTENT_JSON, service.cluster_id), body)


async def _empty_ok(change: Awaitable[None]) -> _StatusAndBody:
    await change
    return 200, b""


def _check_query(request: Request) -> None:
    """Fails with a 500 if the query string is malformed, as etcd does."""
    if Form(b"", request.query).error:
        raise auth_model.AuthError(500, _INTERNAL.encode())


def _parse_body[T](read: Callable[[bytes], T], request: Request) -> T:
    try:
        return read(request.body)
    except ValueError:
        raise auth_model.AuthError(400, b"Invalid JSON in request body.") from None


async def _list_users(service: V2Service, request: Request) -> _StatusAndBody:
    accounts = service.authorizer.accounts
    names = accounts.user_names()
    _check_query(request)
    encoded = [
        _user_with_roles(user, filter(None, map(accounts.role, user.roles or ())))
        for user in filter(None, map(accounts.user, names))
    ]
    if not encoded:
        return 200, b'{"users":null}\n'  # Go encodes a nil slice as null.
    return 200, b'{"users":[%b]}\n' % b",".join(encoded)


async def _get_user(service: V2Service, request: Request, name: bytes) -> _StatusAndBody:
    accounts = service.authorizer.accounts
    user = accounts.require_user(name)
    _check_query(request)
    return 200, _user_with_roles(user, map(accounts.require_role, user.roles or ())) + b"\n"


def _user_with_roles(user: auth_model.User, user_roles: Iterable[auth_model.Role]) -> bytes:
    encoded = b",".join(map(auth_json.encode_role, user_roles))
    if not encoded:
        return b'{"user":%b}' % json_string(user.name)
    return b'{"user":%b,"roles":[%b]}' % (json_string(user.name), encoded)


async def _put_user(service: V2Service, request: Request, name: bytes) -> _StatusAndBody:
    change = _parse_body(auth_json.parse_user_change, request)
    if change.name != name:
        raise auth_model.AuthError(400, b"User JSON name does not match the name in the URL")
    administration = service.administration
    is_new = False
    if change.grant or change.revoke:
        if change.roles:
            raise auth_model.AuthError(400, b"User JSON contains both roles and grant/revoke")
        user = await administration.update_user(change)
    elif change.roles:
        user = await administration.create_user(change)
    else:
        user, is_new = await administration.create_or_update_user(change)
    body = b'{"user":%b,"roles":%b}\n' % (
        json_string(user.name),
        auth_json.encode_names(user.roles),
    )
    return 201 if is_new else 200, body


async def _list_roles(service: V2Service, request: Request) -> _StatusAndBody:
    accounts = service.authorizer.accounts
    names = accounts.role_names()
    _check_query(request)
    encoded = b",".join(map(auth_json.encode_role, filter(None, map(accounts.role, names))))
    return 200, b'{"roles":[%b]}\n' % encoded


async def _get_role(service: V2Service, _: Request, name: bytes) -> _StatusAndBody:
    role = service.authorizer.accounts.require_role(name)
    return 200, auth_json.encode_role(role) + b"\n"


async def _put_role(service: V2Service, request: Request, name: bytes) -> _StatusAndBody:
    role = _parse_body(auth_json.parse_role, request)
    if role.name != name:
        raise auth_model.AuthError(400, b"Role JSON name does not match the name in the URL")
    if not role.grant and not role.revoke:
        await service.administration.create_role(role)
        return 201, auth_json.encode_role(role) + b"\n"
    if role.permissions:
        raise auth_model.AuthError(400, b"Role JSON contains both permissions and grant/revoke")
    return 200, auth_json.encode_role(await service.administration.update_role(role)) + b"\n"


_USER_HANDLERS: Final[Mapping[bytes, _ItemHandler]] = {
    b"GET": _get_user,
    b"PUT": _put_user,
    b"DELETE": lambda service, _, name: _empty_ok(service.administration.delete_user(name)),
}
_ROLE_HANDLERS: Final[Mapping[bytes, _ItemHandler]] = {
    b"GET": _get_role,
    b"PUT": _put_role,
    b"DELETE": lambda service, _, name: _empty_ok(service.administration.delete_role(name)),
}

users: Final = partial(_serve_collection, _list_users, _USER_HANDLERS)
"""Serves /v2/auth/users and the paths below it (v2 contract 14.2)."""
roles: Final = partial(_serve_collection, _list_roles, _ROLE_HANDLERS)
"""Serves /v2/auth/roles and the paths below it (v2 contract 14.3)."""
