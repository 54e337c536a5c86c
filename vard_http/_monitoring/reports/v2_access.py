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
from vard_http._api.v2.authorizer import KeyRights
from vard_http._statemachine.protection import ALL_V2_KEYS
from vard_http._statemachine.v2 import StoreError

_KEYS_ROOT: Final = b"/1"


def store_path(key: bytes) -> bytes:
    """Returns the store's internal path for a client's key."""
    return (_KEYS_ROOT + key).rstrip(b"/")


class ReadAccess(msgspec.Struct, frozen=True):
    """Describes what a client may see of a directory.

    It may see everything if `unrestricted` is set, and otherwise what `rights` allow.
    """

    unrestricted: bool
    rights: KeyRights

    def can_see(self, key: bytes, *, directory: bool) -> bool:
        """Returns whether the client may read `key` or, for a directory, anything below it."""
        return (
            self.unrestricted
            or self.rights.allows(key)
            or (directory and self.rights.has_readable_below(key))
        )

    def can_write(self, key: bytes) -> bool:
        return self.rights.allows(key, write=True)


async def read_access_for(
    service: Service, request: Request, key: bytes, *, recursive: bool
) -> ReadAccess | Response:
    """Returns the client's access to the clean path `key`, or an error response if it has none."""
    authorizer = service.v2_api.authorizer
    if not authorizer.is_required:
        return ReadAccess(True, ALL_V2_KEYS)
    try:
        rights = await authorizer.key_rights(request.credentials)
    except StoreError as error:
        return service.v2_api.error_response(error)
    unrestricted = rights.allows(key, recursive=recursive)
    if unrestricted or rights.has_readable_below(key):
        return ReadAccess(unrestricted, rights)
    return service.v2_api.unauthorized()
