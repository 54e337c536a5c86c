"""Decides who may use the administrative HTTP endpoints.

v2 and v3 have separate users. Membership, leadership and backups affect both APIs, so an
administrator needs the root role in each API that has auth enabled. That holds even while v2 is
switched off, because its data is still there and anybody can become the root of an open v3.
Each function returns the response that rejects a request, or None if it is allowed.
"""

from functools import partial
from typing import Final

from msgspec.structs import replace

from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.v2.service import V2Service
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.auth.auth_store import ROOT, AuthStore
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import StoreError

TOKEN_HEADER: Final = b"grpc-metadata-token"
"""Carries a v3 token, as in the JSON gateway, when Authorization holds the v2 password."""


async def require_administrator(
    service: V2Service, request: Request, *, even_with_auth_off: bool = False
) -> Response | None:
    """Rejects a caller that is not root in each API that has auth enabled.

    With `even_with_auth_off`, if neither has, root is required in an API that merely has users.
    """
    accounts = service.authorizer.accounts
    v3_auth = service.v3_access
    v2 = accounts.enabled
    v3 = v3_auth is not None and v3_auth.enabled
    if even_with_auth_off and not (v2 or v3):
        v2 = accounts.has_users
        v3 = v3_auth is not None and bool(v3_auth.users)
    return await _check_root(service, request, v2=v2, v3=v3_auth if v3 else None)


async def require_administrator_uncounted(service: V2Service, request: Request) -> Response | None:
    """Works like `require_administrator`, but without auth counts no get in v2's statistics."""
    v3_auth = service.v3_access
    has_auth = service.authorizer.accounts.enabled_uncounted or (v3_auth and v3_auth.enabled)
    return await require_administrator(service, request) if has_auth else None


async def require_v2_root(service: V2Service, request: Request) -> Response | None:
    """Rejects a caller that may not manage v2's users and roles."""
    v3 = service.v3_access if service.authorizer.needs_v3_root() else None
    return await _check_root(service, request, v2=service.authorizer.accounts.enabled, v3=v3)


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
    return None if allowed else message_response(401, service.authorizer.denial)


async def v3_caller(
    service: V2Service, request: Request, v3_auth: AuthStore, *, for_keys: bool = False
) -> str:
    """Awaits `KeysAuthorizer.identify_v3_user`, preferring a token in its own header."""
    credentials = request.credentials
    if token := request.headers.get(TOKEN_HEADER):
        credentials = replace(credentials, authorization=token)
    identify = partial(service.authorizer.identify_v3_user, v3_auth, credentials, for_keys=for_keys)
    identity: Identity = await await_callback(identify)
    return identity.v3_user
