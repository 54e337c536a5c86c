"""Decides who may use the administrative HTTP endpoints.

v2 and v3 have separate users. Membership, leadership and backups affect both APIs, so an
administrator needs the root role in each API that has auth enabled, even if that API is not served.
Each function returns the response that rejects a request, or None if it is allowed.
"""

from typing import Final

from vard_http._api.common.basic_auth import parse_basic_auth
from vard_http._api.common.passwords import NO_HASH, as_v3_user
from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.v2.service import V2Service
from vard_http._statemachine.mvcc.auth.auth_store import ROOT, AuthStore
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.v2 import StoreError

TOKEN_HEADER: Final = b"grpc-metadata-token"
"""Carries a v3 token, as in the JSON gateway, when Authorization holds the v2 password."""


async def require_administrator(
    service: V2Service, request: Request, *, even_with_auth_off: bool = False
) -> Response | None:
    """Rejects a caller that is not root in each API that has auth enabled.

    With `even_with_auth_off`, root is also required in an API that merely has users.
    """
    accounts = service.authorizer.accounts
    v3_auth = service.v3_access
    v2 = accounts.enabled or (even_with_auth_off and accounts.has_users)
    v3 = v3_auth is not None and (v3_auth.enabled or (even_with_auth_off and bool(v3_auth.users)))
    return await _check_root(service, request, v2=v2, v3=v3_auth if v3 else None)


async def require_v2_root(service: V2Service, request: Request) -> Response | None:
    """Rejects a caller that may not manage v2's users and roles."""
    return await _check_root(service, request, v2=service.authorizer.accounts.enabled, v3=None)


async def _check_root(
    service: V2Service, request: Request, *, v2: bool, v3: AuthStore | None
) -> Response | None:
    """Requires root in v2 if `v2` is true, and in v3 if an auth store is given."""
    try:
        allowed = not v2 or await service.authorizer.is_root(request.credentials)
        if allowed and v3 is not None:
            user = v3.users.get(await v3_caller(service, request, v3))
            allowed = user is not None and ROOT in user.roles
    except StoreError:  # Too many password checks are queued.
        return message_response(500, "Internal Server Error")
    return None if allowed else message_response(401, "Insufficient credentials")


async def v3_caller(
    service: V2Service, request: Request, v3_auth: AuthStore, *, for_keys: bool = False
) -> str:
    """Returns the v3 user that a token, password or client certificate identifies, or "".

    With `for_keys`, as for a Range, a JWT from before a change of users or roles is invalid.
    """
    credential = request.headers.get(TOKEN_HEADER) or request.credentials.authorization
    if not credential:
        return _text(request.peer_names[0]) if request.peer_names else ""
    if (basic := parse_basic_auth(credential)) is None:
        token = _text(credential.removeprefix(b"Bearer "))
        try:
            owner, revision = service.caller_of_token(v3_auth, token)
        except StatusError:
            return ""
        return "" if for_keys and revision != v3_auth.revision else owner
    name, password = basic
    user = v3_auth.users.get(_text(name))
    # Check an unknown user too, so that timing does not reveal which users exist.
    candidate = as_v3_user(name, NO_HASH if user is None else user.password)
    is_valid = await service.authorizer.passwords.verify(candidate, password, request.address)
    return _text(name) if is_valid else ""


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
