"""Executes any request that depends on v3's replicated state. Time is not part of that."""

from tests.simulated.simulator.model import accounts, keys
from tests.simulated.simulator.model.permissions import authorize
from tests.simulated.simulator.model.state import (
    Lease,
    Revision,
    kind_of,
    reject_if,
    response,
    without,
)

KV_KINDS = ("Range", "Put", "DeleteRange", "Txn")
NO_SPACE = "database space exceeded"
CORRUPT = "corrupt cluster"

_NOSPACE_ALARM = 1
_CORRUPT_ALARM = 2
_ACTIVATE = 1
_DEACTIVATE = 2


def knows(request):
    kind = kind_of(request)
    return kind in (*KV_KINDS, "Compaction", "Alarm") or kind.startswith(("Lease", "Auth"))


def is_write(request):
    """Leaves out the changes of accounts and alarms, which no alarm blocks."""
    kind = kind_of(request)
    if kind == "Txn":
        return not all(each.request_range for each in (*request.success, *request.failure))
    return kind in ("Put", "DeleteRange", "Compaction", "LeaseGrant", "LeaseRevoke")


def needs_space(request):
    return any(kind_of(part) in ("Put", "LeaseGrant") for part in keys.parts_of(request))


def execute(state, request, user):
    """Returns the next state and the response. The `user` None is the cluster itself.

    The state is the same object if nothing has changed. Raises Rejected.
    """
    if user is not None:
        raised = {alarm for alarm, _ in state.alarms}
        reject_if(_CORRUPT_ALARM in raised and is_write(request), CORRUPT)
        reject_if(_NOSPACE_ALARM in raised and needs_space(request), NO_SPACE)
        authorize(state, request, user)
    after, fields = _dispatch(state, request)
    return state if after == state else after, fields | {"revision": after.latest.number}


def _dispatch(state, request):
    kind = kind_of(request)
    if kind in KV_KINDS:
        transaction = keys.Transaction(state)
        transaction.check(request)
        fields = transaction.run(request)
        return transaction.commit(), fields
    if kind == "Compaction":
        reject_if(request.revision <= state.compacted, keys.COMPACTED)
        reject_if(request.revision > state.latest.number, keys.FUTURE)
        return state._replace(compacted=request.revision), {}
    if kind == "Alarm":
        return _alarm(state, request)
    if kind.startswith("Lease"):
        return _lease(state, request)
    changed, fields = accounts.execute(state.accounts, request)
    return state._replace(accounts=changed), fields


def _lease(state, request):
    """The response to LeaseTimeToLive lacks the remaining time."""
    if kind_of(request) == "LeaseLeases":
        return state, response(leases=[{"ID": each} for each in sorted(state.leases)])
    lease = state.leases.get(request.ID)
    match kind_of(request):
        case "LeaseGrant":
            reject_if(lease, "lease already exists")
            leases = state.leases | {request.ID: Lease(request.TTL)}
            return state._replace(leases=leases), response(ID=request.ID, TTL=request.TTL)
        case "LeaseRevoke":
            reject_if(not lease, keys.NO_LEASE)
            transaction = keys.Transaction(state)
            transaction.delete(state.keys_of(request.ID))
            return transaction.commit()._replace(leases=without(state.leases, request.ID)), {}
        case "LeaseKeepAlive":
            return state, response(ID=request.ID, TTL=lease and lease.ttl)
    attached = request.keys and state.keys_of(request.ID)
    return state, response(ID=request.ID, grantedTTL=lease and lease.ttl, keys=attached)


def _alarm(state, request):
    named = {(request.alarm, request.memberID)}
    if request.action == _ACTIVATE:
        state = state._replace(alarms=state.alarms | named)
    elif request.action == _DEACTIVATE:
        named &= state.alarms
        state = state._replace(alarms=state.alarms - named)
    else:
        named = {each for each in state.alarms if request.alarm in (0, each[0])}
    listed = [response(alarm=alarm, memberID=member) for alarm, member in sorted(named)]
    return state, response(alarms=listed)


def bumped(state, number):
    """Returns the state after `--bump-revision` and `--mark-compacted`."""
    latest = Revision(number, state.latest.keys, (), state.latest)
    return state._replace(latest=latest, compacted=number)
