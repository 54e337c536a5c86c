"""Clients of v2's tree, with every operation and TTLs."""

from urllib.parse import urlencode

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.driver import bursts
from tests.simulated.simulator.members.oracle.stores import V2_ROOT
from tests.simulated.simulator.members.oracle.v2_responses import V2Call, parse
from tests.simulated.simulator.model.state import response
from tests.simulated.simulator.model.v2 import ROOT_IS_READ_ONLY, Node, Request

_METHODS = {"get": "GET", "delete": "DELETE", "compareAndDelete": "DELETE"}


def choose_path(rng, depths=(1, 2, 2, 3)):
    return "/".join([V2_ROOT, *rng.choices(("a", "ab", "_h"), (3, 3, 1), k=rng.choice(depths))])


@bursts
async def v2_keys(world, host, rng):
    write = choose_write(world, host, rng)
    if rng.random() < 0.03 and not write.in_order and write.action != "compareAndDelete":
        await _change_root(world, host, write)
        return
    await send(world, host, write)
    for path in (write.path, choose_path(rng, (0, 1, 2))):
        read = Request("get", path, recursive=rng.random() < 0.5)
        await send(world, world.site.any_host(), read, stale=rng.random() < 0.2)


async def _change_root(world, host, write):
    outcome = parse(await _exchange(world, host, write._replace(path="/")))
    require(outcome == ROOT_IS_READ_ONLY, "output_correct", f"{outcome} for {write} at the root")
    world.count("checked operation")


def choose_write(world, host, rng):
    nodes = world.v2.step_of(host.replica).state.nodes
    existing = sorted(nodes.keys() - {V2_ROOT})
    path = rng.choice(existing) if existing and rng.random() < 0.5 else choose_path(rng)
    old = nodes.get(path, Node(None, 0, 0))
    padding = rng.randrange(world.choices.value_bytes) if rng.random() < 0.1 else 0
    value = f'{rng.getrandbits(32)}"é' + "." * padding
    ttl = rng.choice((0, 0, 0, 1, 2))
    by_value = {"prev_value": rng.choice(((old.value or "other")[:100], "other"))}
    by_index = {"prev_index": max(1, old.modified - rng.randrange(2))}
    condition = rng.choice((by_value, by_index, by_value | by_index))
    if rng.random() < 0.03:
        return Request("delete", choose_path(rng, (1,)), recursive=True)
    return rng.choice(
        (
            Request("set", path, value),
            Request(rng.choice(("set", "create", "update")), path, value, ttl=ttl),
            Request(rng.choice(("set", "create")), path, directory=True, ttl=ttl),
            Request(rng.choice(("set", "update")), path, refresh=True, ttl=2),
            Request("create", path, value, in_order=True, ttl=ttl),
            Request("compareAndSwap", path, value, ttl=ttl, **condition),
            Request("compareAndDelete", path, **condition),
            Request("delete", path, directory=rng.random() < 0.5, recursive=rng.random() < 0.3),
        )
    )


async def send(world, host, request, *, stale=False):
    if host.replica is None:
        raise Failed("the member has stopped")
    call = V2Call(world.v2, host, request, stale=stale)
    call.responded(parse(await _exchange(world, host, request, stale=stale)))


async def _exchange(world, host, request, *, stale=False):
    method = "POST" if request.in_order else _METHODS.get(request.action, "PUT")
    query = response(
        dir=request.directory,
        recursive=request.recursive,
        refresh=request.refresh,
        prevValue=request.prev_value,
        prevIndex=request.prev_index,
        prevExist=method == "PUT" and {"create": "false", "update": "true"}.get(request.action),
        ttl=request.ttl,
        sorted=method == "GET",
        quorum=method == "GET" and not stale,
    )
    target = f"/v2/keys{request.path}?{urlencode(query)}".removesuffix("?")
    form = urlencode({"value": request.value}) if request.value else None
    return await world.client.request(host, method, target, form, allow=(400, 403, 404, 412))
