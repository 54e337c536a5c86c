"""A standby's staged rows stay invisible across crashes and snapshots, until their commit."""

import random
from contextlib import closing

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.tiers import first_in_smoke
from vard_http._statemachine.mvcc.keys import copying
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import (
    as_ordinary,
    begin_section,
    continue_section,
)
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.commands import KIND_STANDBY, Change
from vard_http._statemachine.mvcc.standby.state import StandbyState
from vard_http._storage import Identity, open_storage


def make_log(rng):
    """Yields each command with the KeyValues that are visible after it."""
    live = {}
    revision = 1
    yield commands.SetState(StandbyState(serial=1)), []
    for _ in range(12):
        new = dict(live)
        changes = []
        for number in range(revision + 1, revision + rng.randrange(2, 12)):
            key = b"k%d" % rng.randrange(6)
            old = new.pop(key, Change(key, 0, created=number))
            if not old.version or rng.random() < 0.7:
                value = rng.randbytes(rng.choice((1, 2000)))
                new[key] = Change(key, number, 0, old.created, old.version + 1, number % 3, value)
            changes.append(new.get(key, Change(key, number)))
        before, after = ([state[key].kv for key in sorted(state)] for state in (live, new))
        end = rng.choice(("append", "commit", "discard"))
        if end != "append":
            for offset in range(0, len(changes), 4):
                yield commands.Stage(revision, offset, 0, changes[offset : offset + 4]), before
        if end == "discard":
            yield commands.Discard(), before
            continue
        last = changes[-1].revision
        commit = commands.Commit(revision, len(changes), last)
        for _repeated in range(2):
            yield commit if end == "commit" else commands.Append(revision, 0, changes), after
        live = new
        revision = last


def visible(store):
    revisions = store.revisions
    stamps, _ = revisions.stamps_below(b"", None, revisions.committed_end, 100)
    return [revisions.kv(stamp) for stamp in stamps]


def built_from(first, *others):
    builder = begin_section(first, MemoryRows())
    for chunk in others:
        continue_section(chunk, builder)
    builder.finish()
    return builder.store


@pytest.mark.parametrize("seed", first_in_smoke(range(8)))
def test_readers_see_only_whole_states(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(copying, "_COMMIT_SLICE_ROWS", 3)
    monkeypatch.setattr(copying, "_DISCARD_SLICE_ROWS", 3)
    rng = random.Random(seed)
    log, states = zip((None, []), *make_log(rng), strict=True)
    bodies = [commands.encode_standby_command(command) for command in log]
    applied = 0
    while applied < len(log) - 1:
        # Closing loses what has not been written, as a crash does.
        with closing(open_storage(tmp_path, Identity(1, 1, "n"))) as storage:
            applier = V3Applier(storage.revisions)
            while (applied := applier.store.applied) < len(log) - 1 and rng.random() < 0.93:
                applier.apply(applied + 1, KIND_STANDBY, bodies[applied + 1])
                assert visible(applier.store) == states[applier.store.applied]
                if rng.random() < 0.3:
                    storage.write_slice()
                    first, *others = applier.freeze()
                    restored = built_from(as_ordinary(first), *others)
                    assert (visible(restored), restored.standby) == (visible(applier.store), None)
                    follower = V3Applier(MemoryRows())
                    follower.store = built_from(first, *others)
                    while (index := follower.store.applied + 1) < len(log):
                        follower.apply(index, KIND_STANDBY, bodies[index])
                    assert visible(follower.store) == states[-1]
