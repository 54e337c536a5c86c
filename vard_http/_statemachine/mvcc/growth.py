"""Growth of the store that the size of a request does not show (see `validation.added_bytes`)."""

from typing import Final

from vard_http._protobuf import administration
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import size_of

ACCOUNT_ADDITIONS: Final = frozenset(
    {
        administration.AuthUserAddRequest,
        administration.AuthUserGrantRoleRequest,
        administration.AuthRoleAddRequest,
        administration.AuthRoleGrantPermissionRequest,
    }
)


def copied_keys(request: object) -> list[bytes]:
    """Returns the keys that are put with `ignore_value`, which stores their values once more."""
    if type(request) is pb.PutRequest:
        return [request.key] if request.ignore_value else []
    keys = []
    if type(request) is pb.TxnRequest:
        for operation in (*request.success, *request.failure):
            if (put := operation.request_put) is not None:
                if put.ignore_value:
                    keys.append(put.key)
            elif operation.request_txn is not None:
                keys += copied_keys(operation.request_txn)
    return keys


def copied_bytes(revisions: Revisions, request: object) -> int:
    """Returns the current size of those keys. A Txn can put each key only once."""
    items = map(revisions.get_live, set(copied_keys(request)))
    return sum(size_of(item.last) for item in items if item is not None)


def account_bytes(auth: AuthStore, request: object) -> int:
    """Returns the size of the grants that `request` adds to, which are stored as one record."""
    match request:
        case administration.AuthUserGrantRoleRequest(user=name) if name in auth.users:
            return len("".join(auth.users[name].roles).encode("utf-8", "surrogateescape"))
        case administration.AuthRoleGrantPermissionRequest(name=name) if name in auth.roles:
            grants = auth.roles[name].keyPermission
            return sum(len(grant.key) + len(grant.range_end) for grant in grants)
    return 0
