"""Decides which v2 keys a user of the web UI or of a report may see.

It follows etcd's permissions with one exception. etcd does not let a user with access to `/app/*`
list `/app`, so the user could not find those keys. Here a directory lists the children that the
user may read, and those that lead to readable keys. Checking whether auth is enabled does not count
in the store's statistics.
"""

from typing import Final

import msgspec

from vard_http._api.common.request import Request, Response
from vard_http._api.http.service import Service
from vard_http._statemachine.protection import V2Rights
from vard_http._statemachine.v2 import StoreError
from vard_http._statemachine.v2.auth_model import Role, allows

_KEYS_ROOT: Final = b"/1"


def store_path(key: bytes) -> bytes:
    """Returns the store's internal path for a client's key."""
    return (_KEYS_ROOT + key).rstrip(b"/")


class ReadAccess(msgspec.Struct, frozen=True):
    """Describes what a client may see of a directory.

    It may see everything if `unrestricted` is set, and otherwise what `roles` allow.
    """

    unrestricted: bool
    roles: tuple[Role, ...] = ()

    def can_see(self, key: bytes, *, directory: bool) -> bool:
        """Returns whether the client may read `key` or, for a directory, anything below it."""
        return (
            self.unrestricted
            or any(allows(role, key, write=False, recursive=False) for role in self.roles)
            or (directory and self.has_readable_below(key))
        )

    def can_write(self, key: bytes) -> bool:
        """Returns whether the client may write `key`. Without auth, it has no roles and may."""
        return not self.roles or any(
            allows(role, key, write=True, recursive=False) for role in self.roles
        )

    def has_readable_below(self, directory: bytes) -> bool:
        """Returns whether any read pattern lies below `directory`."""
        below = directory.rstrip(b"/") + b"/"
        patterns = (pattern for role in self.roles for pattern in role.permissions.read or ())
        return any(pattern.startswith(below) for pattern in patterns)


async def read_access_for(
    service: Service, request: Request, key: bytes, *, recursive: bool
) -> ReadAccess | Response:
    """Returns the client's access to the clean path `key`, or an error response if it has none."""
    if not service.v2_api.authorizer.is_required:
        return ReadAccess(unrestricted=True)
    authorizer = service.v2_api.authorizer
    credentials = request.credentials
    try:
        user = await authorizer.authenticate(credentials)
    except StoreError as error:
        return service.v2_api.error_response(error)
    if user is None and not credentials.authorization:
        rights = authorizer.guest_rights()
    else:
        names = user.roles if user else None
        rights = V2Rights(tuple(filter(None, map(authorizer.accounts.role, names or ()))))
    unrestricted = rights.allows(key, recursive=recursive)
    access = ReadAccess(unrestricted, rights.roles)
    if unrestricted or access.has_readable_below(key):
        return access
    return service.v2_api.unauthorized()
