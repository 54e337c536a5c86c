"""Reads the key history, which may forget old changes but never invents or alters one."""

import json
from base64 import b64decode, b64encode

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.clients.requests import Requests
from tests.simulated.simulator.members.clients.v2 import choose_path
from tests.simulated.simulator.members.oracle.steps import Interval


async def key_history(world, host, rng):
    if rng.random() < 0.3:
        await check_past(world, host, world.v3.step_of(host.replica).state.latest, rng)
    elif rng.random() < 0.5:
        await _check(world, host, 3, Requests(world, host, rng).key())
    else:
        await _check(world, host, 2, choose_path(rng).encode())


async def check_histories(world, host, rng):
    """Covers the rows that a member has packed, rewritten or loaded, which a run rarely reads."""
    if key_history in world.choices.workloads:
        requests = Requests(world, host, rng)
        for _ in range(4):
            await _check(world, host, 3, requests.key())
            await _check(world, host, 2, choose_path(rng, (1, 1, 2)).encode())


async def _check(world, host, api, key):
    order, changes_of = (world.v3, _v3_changes) if api == 3 else (world.v2, _v2_changes)
    interval = Interval(order, host)
    query = {"api": api, "key": b64encode(key).decode(), "whole": True}
    page = json.loads(await world.api.request(host, "POST", "/vard/history", query))
    found = {(each["revision"], b64decode(each.get("value") or "")) for each in page["changes"]}
    known = changes_of(interval.last, key)
    if world.site is not world.source:
        return  # A standby that was seeded again has recorded differences in place of changes.
    require(found <= set(known), "history_is_exact", (key, found - set(known)))
    is_kept = world.choices.keeps_history and not key.startswith(tuple(world.operator.purged))
    if is_kept and not world.operator.has_forked:
        due = set(changes_of(interval.own, key))
        if page["more"]:
            due = {each for each in due if each >= min(found)}
        # A v2 refresh repeats a value, and need not be recorded.
        values = [value for _, value in known]
        missing = {number for number, value in due - found if value and values.count(value) == 1}
        require(not missing, "history_is_complete", (key, missing, page))
    world.count("checked operation")


async def check_past(world, host, latest, rng):
    """An undo writes these values back."""
    then = latest.at(rng.randint(1, latest.number))
    query = {"api": 3, "key": b64encode(b"w/").decode(), "below": True, "then": then.number}
    body = await world.api.request(host, "POST", "/vard/history", query, allow=[404])
    for each in json.loads(body).get("keys", ()):
        kv = then.keys.get(b64decode(each["key"]))
        value = None if "deleted" in each or each["value"] is None else b64decode(each["value"])
        require(value == (kv and kv.value), "history_is_exact", (each, then.number, kv))
    world.count("checked operation")


def _v3_changes(step, key):
    """Like `_v2_changes`, returns pairs of a revision and a value, newest first."""
    events = (kv for each in reversed(step.state.latest.since(0)) for kv in each.events)
    return [(kv.mod_revision, kv.value) for kv in events if kv.key == key]


def _v2_changes(step, key):
    changes = []
    path = key.decode()
    while step.parent:
        node = step.state.nodes.get(path)
        is_changed = node != step.parent.state.nodes.get(path) or step.request.path == path
        if is_changed:
            changes.append((step.state.index, ((node and node.value) or "").encode()))
        step = step.parent
    return changes
