"""Watchers. Each ends only when it has what is due, because leaving would hide that it is stuck."""

import asyncio
import contextlib
import json

import msgspec

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.accounts import choose_user
from tests.simulated.simulator.members.clients.driver import all_rounds, bursts, in_pairs
from tests.simulated.simulator.members.clients.requests import Requests
from tests.simulated.simulator.members.clients.v2 import choose_path
from tests.simulated.simulator.members.oracle.plain import watch_response_from_json
from tests.simulated.simulator.members.oracle.v2_responses import V2Watch, parse
from tests.simulated.simulator.members.oracle.watches import WatchStream
from tests.simulated.simulator.members.websocket import watch_by_websocket
from tests.simulated.simulator.model.state import NO_END
from vard_http._protobuf import messages as pb

_HISTORY_CLEARED = 401
_PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest())


@contextlib.contextmanager
def _receiving(job):
    task = asyncio.create_task(job)
    try:
        yield task
    finally:
        if not task.cancel():
            task.result()


async def _wait_until(is_done, receiver, poll_seconds=0.1):
    while not (is_done() or receiver.done()):
        await asyncio.wait([receiver], timeout=poll_seconds)


async def _on_two_members(watch, world, host, rng):
    """They may be the same, whose streams then share responses."""
    await all_rounds(*[watch(world, each, rng) for each in (host, world.site.any_host())])


@in_pairs
async def v3_watches(world, host, rng):
    await _on_two_members(_watch_v3, world, host, rng)


async def _watch_v3(world, host, rng):
    async def receive():
        async for response in call:
            stream.received(response)
            if rng.random() < 0.01:
                await asyncio.sleep(1)
        raise Failed("the member has ended the watch")

    if not host.is_serving or host.replica.is_standby:
        return
    member = host.member
    token = host.site.tokens.get(choose_user(world, rng))
    stream = WatchStream(world.v3, host, token)
    if rng.randrange(100) < world.choices.json_percent:
        opening = watch_by_websocket(host, token)
    else:
        opening = world.client.stream(host, "Watch/Watch", pb.WatchResponse, token)
    async with opening as call:
        with _receiving(receive()) as receiver:
            for _ in range(rng.choice((10, 30))):
                if host.member is member and not world.is_ending:
                    await call.send(_choose_request(stream, Requests(world, host, rng), rng))
                    await asyncio.sleep(rng.choice((0, 0, 0, 0.005, 0.05, 0.3)))
            latest = stream.state.latest
            await _wait_until(lambda: stream.has_delivered(latest), receiver)
            while stream.lacks_progress(latest) and not receiver.done():
                await call.send(_PROGRESS)
                await asyncio.sleep(0.1)


@contextlib.asynccontextmanager
async def _beside_block(world, watch):
    """`watch` gets an event to set when it has begun, and one that is set when the block ends."""

    async def run():
        with contextlib.suppress(Failed):
            await watch(has_begun, block_has_ended)

    has_begun = asyncio.Event()
    block_has_ended = asyncio.Event()
    task = world.spawn(run())
    await _wait_until(has_begun.is_set, task, 0.001)
    yield
    block_has_ended.set()
    await task


def watching(world, host, creates, *, pause_seconds=0, user="root"):
    """The watchers exist within the block, and get all that is due at its end.

    Their client reads nothing for `pause_seconds` after it has created them.
    """

    async def receive(stream, call, has_begun):
        async for response in call:
            stream.received(response)
            if not (stream.is_creating or has_begun.is_set()):
                has_begun.set()
                await asyncio.sleep(pause_seconds)

    async def watch(has_begun, block_has_ended):
        token = host.site.tokens.get(user)
        stream = WatchStream(world.v3, host, token)
        async with world.client.stream(host, "Watch/Watch", pb.WatchResponse, token) as call:
            for create in creates:
                stream.creating(create)
                await call.send(pb.WatchRequest(create_request=create))
            await call.send(_PROGRESS)
            with _receiving(receive(stream, call, has_begun)) as receiver:
                await block_has_ended.wait()
                await call.send(_PROGRESS)
                latest = stream.state.latest
                await _wait_until(lambda: stream.has_delivered(latest), receiver, 0.01)

    return _beside_block(world, watch)


def watching_v2(world, host, path, receive, skipped=0):
    """Works like `watching`. `receive` is `stream_v2`, or `poll_v2`, which can skip indexes."""

    async def watch(has_begun, block_has_ended):
        events = V2Watch(world.v2, host, path, recursive=True)
        events.seen = host.replica.machine.store.index + skipped
        target = f"/v2/keys{path}?wait=true&recursive=true"
        with _receiving(receive(world, host, host.member, target, events)) as receiver:
            has_begun.set()
            await block_has_ended.wait()
            await _wait_until(lambda: not events.is_due, receiver, 0.01)

    return _beside_block(world, watch)


async def watch_everything(world, host):
    """Lets the oracle see every row that a member has kept."""
    token = host.site.tokens.get("root")
    stream = WatchStream(world.v3, host, token)
    state = stream.state
    create = pb.WatchCreateRequest(NO_END, NO_END, max(1, state.compacted + 1), prev_kv=True)
    stream.creating(create)
    async with world.api.stream(host, "Watch/Watch", pb.WatchResponse, token) as call:
        await call.send(pb.WatchRequest(create_request=create))
        async for response in call:
            stream.received(response)
            if stream.has_delivered(state.latest):
                return


def _choose_request(stream, requests, rng):
    if rng.random() < 0.25:
        return _PROGRESS
    active = [number for number, each in stream.watchers.items() if not each.is_cancelled]
    if len(active) > rng.randrange(8):
        watch_id = rng.choice(active)
        stream.watchers[watch_id].is_cancelled = True
        stream.cancelled_ids.add(watch_id)
        return pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id))
    create = requests.watch()
    # A small ID is often in use, or next to be assigned.
    small = rng.choice([0, *{*range(8)} - stream.cancelled_ids])
    create.watch_id = rng.choice((0, 0, rng.getrandbits(40), small))
    if rng.random() < 0.05:
        create.range_end = requests.key()  # The range may be empty.
    stream.creating(create)
    return pb.WatchRequest(create_request=create)


async def json_watches(world, host, rng):
    async def receive():
        async with world.client.open(host, "POST", "/v3/watch", body, token) as response:
            async for line in _lines(response):
                if "result" not in (fields := json.loads(line)):
                    raise Failed(f"{fields}")
                stream.received(watch_response_from_json(fields["result"]))

    token = host.site.tokens.get(choose_user(world, rng))
    stream = WatchStream(world.v3, host, token)
    create = Requests(world, host, rng).watch()
    stream.creating(create)
    body = {"create_request": msgspec.to_builtins(create)}
    with _receiving(receive()) as receiver:
        await asyncio.sleep(rng.uniform(0, 1))
        latest = stream.state.latest
        await _wait_until(lambda: stream.has_delivered(latest), receiver)


async def _lines(response):
    if response.status != 200:
        raise Failed(f"status {response.status}")
    rest = b""
    while data := await response.read_some():
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            yield line


@in_pairs
async def v2_watches(world, host, rng):
    await _on_two_members(_watch_v2, world, host, rng)


async def _watch_v2(world, host, rng):
    if not host.is_serving or host.replica.is_standby:
        return
    path = choose_path(rng, (0, 0, 1, 2))
    if rng.random() < 0.5:  # It then also gets the removal of a directory above it.
        nodes = world.v2.step_of(host.replica).state.nodes
        path = rng.choice([each for each in sorted(nodes) if each.count("/") > 2] or [path])
    recursive = rng.random() < 0.7
    watch = V2Watch(world.v2, host, path, recursive=recursive)
    watch.seen = max(0, host.replica.machine.store.index - rng.randrange(-2, 20))
    target = f"/v2/keys{path}?wait=true&recursive={recursive}"
    receive = rng.choice((poll_v2, stream_v2))
    with _receiving(receive(world, host, host.member, target, watch)) as receiver:
        end = asyncio.get_running_loop().time() + rng.uniform(0, 3)
        clock = asyncio.get_running_loop().time
        await _wait_until(lambda: (clock() > end or world.is_ending) and not watch.is_due, receiver)


@bursts
async def v2_past_events(world, host, rng):
    """A watcher that keeps up rarely makes a member search its history."""
    path = choose_path(rng, (0, 1, 1, 2, 2))
    recursive = rng.random() < 0.5
    watch = V2Watch(world.v2, host, path, recursive=recursive)
    watch.seen = max(0, host.replica.machine.store.index - rng.randrange(100))
    if watch.is_due:
        target = f"/v2/keys{path}?wait=true&recursive={recursive}"
        await _poll_once(world, host, host.member, target, watch)
        world.count("checked operation")


async def poll_v2(world, host, member, target, watch):
    while host.member is member and await _poll_once(world, host, member, target, watch):
        pass


async def _poll_once(world, host, member, target, watch):
    """Returns False if the next event is no longer known."""
    query = f"{target}&waitIndex={watch.seen + 1}"
    body = await world.client.request(host, "GET", query, allow=[400])
    if not body:
        raise Failed("the member has ended the watch")
    if (event := parse(body)) == _HISTORY_CLEARED:
        behind = member.replica.machine.store.index - watch.seen
        require(behind > world.choices.v2_events or world.operator.purged, "watch_complete", body)
        return False
    watch.received(event)
    return True


async def stream_v2(world, host, member, target, watch):
    if host.member is not member:
        return
    async with world.client.open(host, "GET", f"{target}&stream=true") as response:
        watch.seen = int(response.headers.get("x-etcd-index", 0))
        async for line in _lines(response):
            watch.received(parse(line), is_live=True)
