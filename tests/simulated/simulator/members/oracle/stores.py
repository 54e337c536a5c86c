"""Summaries that are equal if a store agrees with the model. They cause no read of a disk."""

from tests.simulated.simulator.model import v2
from tests.simulated.simulator.model.state import NO_END, Accounts, User

V2_ROOT = "/tree"
"""The model covers this directory. The clients of other keys check them alone, and set no TTL."""

V2_PREFIX = b"/1"  # The server keeps clients' keys below it.


def accounts_in(store):
    auth = store.auth
    users = {name: User(each.password, frozenset(each.roles)) for name, each in auth.users.items()}
    roles = {
        name: {(each.key, each.range_end): each.permType for each in role.keyPermission}
        for name, role in auth.roles.items()
    }
    return Accounts(auth.enabled, auth.revision, users, roles, {})


def summarize_store(store):
    items = store.revisions.live_in_range(NO_END, NO_END)
    return {
        "revision": store.revisions.revision,
        "compacted": store.revisions.compacted,
        "keys": {each.key: (each.created, each.version, each.lease) for each in items},
        "leases": {each.id: (each.ttl, sorted(each.keys)) for each in store.leases},
        "alarms": store.alarms.raised,
        "accounts": accounts_in(store),
    }


def summarize_state(state):
    kvs = state.latest.keys.values()
    return {
        "revision": state.latest.number,
        "compacted": state.compacted,
        "keys": {kv.key: (kv.create_revision, kv.version, kv.lease) for kv in kvs},
        "leases": {each: (lease.ttl, state.keys_of(each)) for each, lease in state.leases.items()},
        "alarms": state.alarms,
        "accounts": state.accounts._replace(tokens={}),
    }


def v2_nodes_in(store, path=V2_ROOT):
    found = store.peek(V2_PREFIX + path.encode())
    if found is None:
        return {}
    node = getattr(found, "node", found)
    value = None if node.value is None else node.value.decode()
    nodes = {path: v2.Node(value, node.created, node.modified, node.expires)}
    for name in getattr(found, "children", ()):
        nodes |= v2_nodes_in(store, f"{path}/{name.decode()}")
    return nodes
