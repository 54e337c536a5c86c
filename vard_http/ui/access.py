"""What a sender may see of the keys, by etcd's rules; the page's looks at auth count as nothing.

etcd refuses to list /app to a user who may read `/app/*`, so that he cannot find what he may read.
Here a directory shows him those of its children that he may read, and those that lead there.
"""

from typing import Final

import msgspec

from vard_http.v2.api.request import CONTENT_JSON, Request, Response, message_response
from vard_http.v2.api.service import Service
from vard_http.v2.store import StoreError, errors
from vard_http.v2.store.auth_store import GUEST, Role, allows

_ROOT: Final = b"/1"


def uncached_json(told: object) -> Response:
    """JSON that is of this moment; a msgspec.Raw in it stays as it is."""
    headers = ((b"Cache-Control", b"no-store"), CONTENT_JSON)
    return Response(200, headers, msgspec.json.encode(told))


def key_of(request: Request) -> bytes:
    """The path behind /ui/NAME; the root is `/`."""
    _, _, _, *names = request.path.split(b"/")
    return b"/" + b"/".join(names).strip(b"/")


def store_path(key: bytes) -> bytes:
    """Where a user's key is in the store."""
    return (_ROOT + key).rstrip(b"/")


class ReadAccess(msgspec.Struct, frozen=True):
    """What of a directory a sender sees: all that is in it if `whole`, else what `roles` allow."""

    unrestricted: bool
    roles: tuple[Role, ...] = ()

    def can_see(self, key: bytes, *, directory: bool) -> bool:
        """Whether he may read `key`, or something below it if it is a directory."""
        return (
            self.unrestricted
            or any(allows(role, key, write=False, recursive=False) for role in self.roles)
            or (directory and self.has_readable_below(key))
        )

    def has_readable_below(self, directory: bytes) -> bool:
        """Whether there may be something below `directory` that he may read."""
        below = directory.rstrip(b"/") + b"/"
        patterns = (pattern for role in self.roles for pattern in role.permissions.read or ())
        return any(pattern.startswith(below) for pattern in patterns)


async def read_access_for(
    service: Service, request: Request, key: bytes, *, recursive: bool
) -> ReadAccess | Response:
    """What the sender sees of `key`, a clean path of the user's; the refusal if it is nothing."""
    if not service.authorizer.accounts.enabled_uncounted:
        return ReadAccess(unrestricted=True)
    guard, credentials = service.authorizer, request.credentials
    try:
        user = await guard.authenticate(credentials)
    except StoreError as error:
        return service.error_response(error)
    # The guest's rights are compared without a look at `recursive`, as etcd does.
    guest = user is None and not credentials.authorization
    names = (GUEST,) if guest else (user.roles or ()) if user else ()
    roles = tuple(role for name in names if (role := guard.accounts.role(name)) is not None)
    recursive = recursive and not guest
    whole = any(allows(role, key, write=False, recursive=recursive) for role in roles)
    view = ReadAccess(whole, roles)
    if whole or view.has_readable_below(key):
        return view
    return service.error_response(StoreError(errors.UNAUTHORIZED, b"Insufficient credentials", 0))


async def account(service: Service, request: Request) -> Response:
    """GET /ui/account: 200 if the name and the password that are shown are right, else 401."""
    try:
        user = await service.authorizer.authenticate(request.credentials)
    except StoreError as error:
        return service.error_response(error)
    if user is None:
        return message_response(401, "Wrong name or password")
    return uncached_json({"user": user.name.decode()})
