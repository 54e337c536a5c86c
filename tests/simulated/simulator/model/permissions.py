"""Who may send which request (v3 contract 6.4, with the fixes of later releases)."""

from tests.simulated.simulator.model.accounts import ROOT
from tests.simulated.simulator.model.keys import parts_of
from tests.simulated.simulator.model.state import NO_END, kind_of, reject_if

ANONYMOUS = "user name is empty"
DENIED = "permission denied"

_READ, _WRITE, _READ_WRITE = range(3)
_AFTER_ALL_KEYS = b"\xff" * 100  # No client has a key that long of the highest byte.


def authorize(state, request, name):
    """An empty `name` is an anonymous client."""
    accounts = state.accounts
    kind = kind_of(request)
    if not accounts.is_enabled or kind in ("Session", "AuthStatus"):
        return
    if not name and kind == "LeaseTimeToLive" and request.ID not in state.leases:
        return
    reject_if(not name, ANONYMOUS)
    user = accounts.users.get(name)
    if user and ROOT in user.roles:
        return
    needs = [_needs(state, part) for part in parts_of(request)]
    if None in needs:
        reject_if(user is None, "user name not found")
        is_own_user = kind == "AuthUserGet" and request.name == name
        is_own_role = kind == "AuthRoleGet" and request.role in user.roles
        reject_if(not (is_own_user or is_own_role), DENIED)
        return
    reject_if(user is None, DENIED)
    grants = [grant for role in user.roles for grant in accounts.roles[role].items()]
    reject_if(not all(_covers(grants, *need) for each in needs for need in each), DENIED)


def _needs(state, request):
    """Returns triples of an access, a key and a range's end, or None for the role root."""

    def lease(access, lease_id):
        return [(access, key, b"") for key in state.keys_of(lease_id)]

    def write(range_end):
        accesses = (_WRITE, _READ) if request.prev_kv else (_WRITE,)
        return [(access, request.key, range_end) for access in accesses]

    match kind_of(request):
        case "Range" | "Compare" | "WatchCreate":
            return [(_READ, request.key, request.range_end)]
        case "Put":
            return write(b"") + lease(_WRITE, request.lease)
        case "DeleteRange":
            return write(request.range_end)
        case "LeaseRevoke" | "LeaseKeepAlive":
            return lease(_WRITE, request.ID)
        case "LeaseTimeToLive":
            return lease(_READ, request.ID) if request.keys else []
        case "LeaseLeases":
            return [need for each in state.leases for need in lease(_READ, each)]
        case "LeaseGrant" | "Status" | "MemberList":
            return []
        case "Alarm" if not request.action:
            return []
    return None


def _covers(grants, access, key, range_end):
    """Adjoining permissions add up."""
    covered = key
    for (first, end), granted in sorted(grants):
        if granted in (access, _READ_WRITE) and first <= covered:
            covered = max(covered, _end_of(first, end))
    return covered >= _end_of(key, range_end)


def _end_of(key, range_end):
    next_key = key + b"\0"  # No key lies between the two.
    return _AFTER_ALL_KEYS if range_end == NO_END else range_end or next_key
