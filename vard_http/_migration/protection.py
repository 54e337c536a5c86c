"""Refuses to copy keys to a server that admits clients whom the source refuses."""

from vard_http._backup.errors import TransferError
from vard_http._migration.sides import FULL_ACCESS, Access, Side
from vard_http._migration.v3_server import V3Server
from vard_http.client.v3.messages import PERMISSION_DENIED, Refused


def require_v2_protection(source: Side, target: Side) -> None:
    """Raises TransferError if anonymous clients may do more with v2's keys in the target."""
    allowed = source.anonymous_access() or Access()
    if not _covers_all(allowed, FULL_ACCESS):
        found = target.anonymous_access() or FULL_ACCESS
        if not _covers_all(allowed, found):
            raise _unprotected(source.url, target.url, "v2")


def require_v3_protection(source: V3Server, target: V3Server) -> None:
    """Raises TransferError unless the target has v3's authentication, or the import enables it."""
    if not source.is_authenticated or target.is_authenticated:
        return
    try:
        if source.rpc("auth/user/list").get("users") and target.accepts_password_hashes:
            return
    except Refused as error:
        if error.code != PERMISSION_DENIED:
            raise
    raise _unprotected(source.url, target.url, "v3")


def _unprotected(source: str, target: str, api: str) -> TransferError:
    return TransferError(
        f"the {api} keys were not copied: {target} admits clients without a login that {source}"
        " refuses, and its users cannot be copied. Create the users and enable authentication"
        " there first, and give --to-user; or give --leave-out auth to copy them unprotected"
    )


def _covers_all(allowed: Access, found: Access) -> bool:
    return all(
        any(_covers(wide, narrow) for wide in permitted)
        for permitted, granted in zip(allowed, found, strict=True)
        for narrow in granted
    )


def _covers(wide: str, narrow: str) -> bool:
    return narrow.startswith(wide[:-1]) if wide.endswith("*") else narrow == wide
