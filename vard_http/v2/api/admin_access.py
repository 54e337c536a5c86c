"""Who may administer the cluster over HTTP: the one place that decides it.

v2 and v3 have separate users. Members, leadership and backups belong to both APIs, so an
administrator needs role root in each API whose auth is on, whether or not that API is served.
Each function returns the response that refuses a request, or None to let it in.
"""

from typing import Final

from vard_http.v2.api.basic_auth import parse_basic_auth
from vard_http.v2.api.passwords import NO_HASH, as_v3_user
from vard_http.v2.api.request import Request, Response, message_response
from vard_http.v2.api.service import Service
from vard_http.v2.store import StoreError
from vard_http.v3.mvcc.auth_store import ROOT, AuthStore
from vard_http.v3.mvcc.errors import StatusError

_TOKEN_HEADER: Final = b"grpc-metadata-token"
"""Carries a v3 token, as in the JSON gateway, when Authorization is needed for v2's password."""


async def require_administrator(
    service: Service, request: Request, *, even_with_auth_off: bool = False
) -> Response | None:
    """Refuse a caller who is not root in each API whose auth is on.

    With `even_with_auth_off`, an API also counts as soon as it has users.
    """
    accounts, access = service.authorizer.accounts, service.v3_access
    v2 = accounts.enabled or (even_with_auth_off and accounts.has_users)
    v3 = access is not None and (access.enabled or (even_with_auth_off and bool(access.users)))
    return await _check_root(service, request, v2=v2, v3=access if v3 else None)


async def require_v2_root(service: Service, request: Request) -> Response | None:
    """Refuse a caller who may not manage v2's own users and roles."""
    return await _check_root(service, request, v2=service.authorizer.accounts.enabled, v3=None)


async def _check_root(
    service: Service, request: Request, *, v2: bool, v3: AuthStore | None
) -> Response | None:
    try:
        allowed = not v2 or await service.authorizer.is_root(request.credentials)
        if allowed and v3 is not None:
            user = v3.users.get(await _v3_caller(service, request, v3))
            allowed = user is not None and ROOT in user.roles
    except StoreError:  # too many password checks are waiting
        return message_response(500, "Internal Server Error")
    return None if allowed else message_response(401, "Insufficient credentials")


async def _v3_caller(service: Service, request: Request, access: AuthStore) -> str:
    """The v3 user that a token, a password or a client certificate proves; empty if none does."""
    shown = request.headers.get(_TOKEN_HEADER) or request.credentials.authorization
    if not shown:
        return _text(request.peer_names[0]) if request.peer_names else ""
    if (basic := parse_basic_auth(shown)) is None:
        try:
            return service.user_of_token(access, _text(shown))
        except StatusError:
            return ""
    name, password = basic
    user = access.users.get(_text(name))
    # An unknown user costs a check, too, so that the time does not tell who exists.
    known = as_v3_user(name, NO_HASH if user is None else user.password)
    right = await service.authorizer.passwords.verify(known, password, request.address)
    return _text(name) if right else ""


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
