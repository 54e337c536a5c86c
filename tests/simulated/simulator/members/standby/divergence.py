"""Cases in which the source does not continue the standby's history, so that it must stop.

The standby has several checks for that. Each case leaves as few as possible a chance to notice.
"""

import asyncio
import contextlib
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle.stores import summarize_store
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.clusters import other_cluster_at
from tests.simulated.simulator.members.standby.drill import PATIENCE_SECONDS
from tests.simulated.simulator.system.disk import read_image
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode
from vard_http._standby import takeover, verification

# The source's responses differ from the copy.


def _other_hash():
    return link.altering(admin.HashKVResponse, lambda read: replace(read, hash=read.hash ^ 1))


@contextlib.contextmanager
def _other_key(drill, choose=None):
    """On any page of the comparison, a key has another value, is missing, or has a twin."""
    choose = choose or drill.rng.choice([min, max, drill.rng.choice])
    key = choose(sorted(drill.state.latest.keys))
    change = drill.rng.choice(
        (
            lambda kv: [replace(kv, value=b"wrong")],
            lambda kv: [],
            lambda kv: [kv, replace(kv, key=kv.key + b"\0")],  # No key lies between the two.
        )
    )

    def alter(page):
        kvs = [decode(pb.KeyValue, each) for each in page.kvs]
        changed = [new for kv in kvs for new in (change(kv) if kv.key == key else [kv])]
        return replace(page, kvs=[*map(encode, changed)])

    with _other_hash(), link.altering(pb.RangeResponse, alter):
        yield


async def _require_stop(drill, guarantee):
    status = await drill.until_status(guarantee, state="stopped")
    require(not status["healthy"], "status_is_true", status)
    await drill.require_refusal("fence")


async def _compare_by(drill, actions):
    """Without an action, the standby has to compare by itself."""
    for action in actions:
        with drill.unobserved(), _other_key(drill):
            if action:
                await drill.require_refusal(action)
            else:
                await drill.write(0)
            await _require_stop(drill, "differences_are_noticed")
        with drill.unobserved():
            await drill.ask("resume")
            if action == "hash":
                await drill.ask(action)  # Only another hash ends the report of the last.
        await drill.until_following()


async def _compare_regularly(drill):
    with mock.patch.multiple(verification, MIN_INTERVAL_SECONDS=0.1, COMPARISON_INTERVAL_SECONDS=0):
        async with drill.paused():
            await asyncio.sleep(0.01)  # This ends the long wait for the next comparison.
        await drill.until_following()
        await _compare_by(drill, (None,))


async def differ_in_small_store(drill):
    with drill.sized(is_large=False):
        await _compare_by(drill, ("verify", "check", "prepare", "fence"))
        await _compare_regularly(drill)


async def differ_in_large_store(drill):
    with drill.sized(is_large=True):
        await _compare_by(drill, ("verify", "hash"))
        with mock.patch.object(takeover, "COMPARISON_VALID_SECONDS", 0):
            await _compare_by(drill, ("check", "fence"))
        await _compare_regularly(drill)


async def differ_in_past_values(drill):
    """That is no reason to stop, but a takeover must wait until the source has compacted."""
    await drill.write(0)
    with drill.unobserved(), drill.sized(is_large=False):
        with _other_hash():
            await drill.require_refusal("fence")
            await drill.until_status("status_is_true", 0, state="following", healthy=False)
        with drill.sized(is_large=True):
            await drill.ask("verify")
            await drill.require_refusal("fence")
            await drill.write(0)
            await drill.compact()
            await until(
                lambda: drill.leader.replica.mvcc.revisions.compacted == drill.state.compacted,
                "the_standby_is_exact",
                seconds=PATIENCE_SECONDS,
            )
            await drill.ask("verify")
    await drill.until_following()


async def compact_while_comparing(drill):
    """A page that the source can no longer serve must be compared later, and not be skipped."""
    with drill.sized(is_large=True), drill.unobserved():
        with _other_key(drill, min):
            with link.delaying(pb.RangeRequest, lambda read: read.serializable) as page:
                refusal = drill.world.spawn(drill.require_refusal("verify"))
                await page.begun()
                await drill.write(0)
                await drill.compact()
            await refusal
            await _require_stop(drill, "differences_are_noticed")
        await drill.ask("resume")
        await drill.until_following()


FUNCTIONS = (
    compact_while_comparing,
    differ_in_small_store,
    differ_in_large_store,
    differ_in_past_values,
)

# The source goes back, and then has another history.


def _put(key, value=b""):
    return pb.PutRequest(b"fork/" + key, value)


def _delete(key):
    return pb.DeleteRangeRequest(b"fork/" + key)


_COMPACT = "compact"

_COMMON = (_put(b"a"), _put(b"b"), _put(b"c"))
_LOST = (_put(b"a", b"lost"), _put(b"new"), _delete(b"b"))
"""The standby has these, and the source's disk from before them returns."""

_OTHER_VALUE = (_put(b"a", b"other"), *_LOST[1:])
_OTHER_KEY = (_LOST[0], _put(b"other"), _LOST[2])

_ANY_SIZE = (
    _LOST[:2],
    (*_OTHER_VALUE, _COMPACT),
    (*_OTHER_VALUE, _put(b"c"), _COMPACT),
    (*_LOST[:2], _put(b"other"), _put(b"other"), _LOST[2], _COMPACT),
    (_put(b"c"), *_LOST[1:], _put(b"c"), _put(b"a"), _COMPACT),
    (_LOST[1], _LOST[0], _LOST[2], _put(b"a"), _put(b"new"), _COMPACT),
)
"""The source is behind, has compacted the standby's revision, or has to send a snapshot.

In that, one key is unknown, or has another value, too low a version or another create revision.
"""

_LARGE = (
    (*_LOST[:2], _put(b"b")),
    (*_LOST[:2], _delete(b"c")),
    (*_OTHER_KEY, _delete(b"other")),
    (_put(b"c"), *_LOST[1:], _put(b"a")),
)
"""Without a hash, the standby has only its last revision and the next events to go by."""


async def _set_disk(drill, site, image):
    (host,) = site.hosts
    site.reverts += 1
    host.set_disk(image)
    await drill.start(site)


def _image_of(site):
    (host,) = site.hosts
    return read_image(host.directory)


async def _send(drill, requests):
    for request in requests:
        await (drill.compact() if request is _COMPACT else drill.send(request))


async def _resume_and_require_stop(drill):
    store = drill.leader.replica.mvcc
    kept = summarize_store(store)
    await drill.ask("resume")
    await _require_stop(drill, "histories_never_mix")
    require(summarize_store(store) == kept, "histories_never_mix", "the standby's data has changed")


async def _save_paused(drill):
    await drill.until_equal()
    await asyncio.sleep(1)  # The standby records its source's term.
    await drill.ask("pause")
    return _image_of(drill.standby)


async def lose_source(drill):
    world = drill.world
    world.end_monitoring()
    world.operator.has_forked = True
    world.operator.inherited = await world.ledger.check(drill.source.any_host())
    await _send(drill, _COMMON)
    before = _image_of(drill.source)
    await _send(drill, _LOST)
    original = _image_of(drill.source)
    paused = await _save_paused(drill)
    world.standby = None

    async def fork(requests, *, is_large):
        world.system.trace("operator", f"the source goes back, and gets {requests}")
        await _set_disk(drill, drill.source, before)
        await _send(drill, requests)
        with drill.sized(is_large=is_large):
            await _resume_and_require_stop(drill)

    forks = [
        ((*_OTHER_VALUE, _put(b"c")), False),
        *((each, True) for each in _LARGE),
        *((each, drill.rng.random() < 0.5) for each in _ANY_SIZE),
    ]
    for requests, is_large in forks:
        await fork(requests, is_large=is_large)
        await _set_disk(drill, drill.standby, paused)
    async with other_cluster_at(world, drill.source.hosts[0]) as other:
        for _ in range(3):
            await other.call("KV/Put", _put(b"other"))
        await _resume_and_require_stop(drill)
    await fork(_OTHER_VALUE, is_large=True)  # After a stop, all keys are compared.

    # The remedy works. Then only the compaction or the term shows that the source has gone back.
    await _set_disk(drill, drill.source, original)
    await drill.ask("resume")
    await drill.compact()
    await _save_paused(drill)
    await _set_disk(drill, drill.source, original)
    await _resume_and_require_stop(drill)
    await drill.compact()
    compacted = _image_of(drill.source)
    for _ in range(2):
        drill.source.stop()
        await drill.start(drill.source)
    await drill.ask("resume")
    await _save_paused(drill)
    await _set_disk(drill, drill.source, compacted)
    await _resume_and_require_stop(drill)
    drill.standby.stop()
    world.count("standby stopped")
