"""Restores random histories, with kills and failing uploads, and compares them with a model.

BACKUP_SEEDS=0:100 runs more of them.
"""

import copy
import errno
import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.v3 import to_base64
from tests.harness.servers.backups import fetch, inspect, new_key, restored, wait_until_shipped
from vard_http._backup.locations.times import format_time
from vard_http._backup.locations.transfer import Destination
from vard_http.client import Client
from vard_http.embed import Cluster

SEEDS = range(*map(int, os.environ.get("BACKUP_SEEDS", "0:2").split(":")))
STEPS = 80
RESTORES = 8


class History:
    """Writes to a cluster, and records the last state of each revision and the state at times."""

    def __init__(self, cluster, rng):
        self.state = {"revision": 1, "keys": {}, "leases": set(), "users": set(), "v2": {}}
        self.by_revision = {}
        self.by_time = {}
        self._cluster = cluster
        self._rng = rng
        self._compacted = 0

    def step(self):
        steps = [self.put_many] * 3 + [self.delete, self.grant, self.revoke]
        self._rng.choice([*steps, self.add_user, self.set_v2, self.compact])()
        self.by_time[time.time_ns()] = self._record()

    def _record(self):
        state = self.by_revision[self.state["revision"]] = copy.deepcopy(self.state)
        return state

    def _call(self, path, **message):
        response = fetch(f"{self._cluster.endpoint}/v3/{path}", json.dumps(message).encode())
        return int(json.loads(response)["header"]["revision"])

    def put_many(self):
        """Concurrent puts share a log entry, so that a restore has to stop inside it."""
        lease = self._rng.choice([0, *sorted(self.state["leases"])])
        value = self._rng.randbytes(self._rng.choice([4, 3000])).hex()

        def put(key):
            return self._call(
                "kv/put", key=to_base64(key), value=to_base64(value), lease=lease
            ), key

        with ThreadPoolExecutor(6) as pool:
            for revision, key in sorted(pool.map(put, self._rng.choices("abcdefgh", k=6))):
                self.state["revision"] = revision
                self.state["keys"][key] = (value, revision, lease)
                self._record()

    def delete(self):
        first, end = sorted(self._rng.sample("abcdefgh", 2))
        revision = self._call("kv/deleterange", key=to_base64(first), range_end=to_base64(end))
        keys = {key: kv for key, kv in self.state["keys"].items() if not first <= key < end}
        self.state.update(revision=revision, keys=keys)

    def grant(self):
        lease = self._rng.randrange(1, 1 << 40)
        self._call("lease/grant", ID=lease, TTL=3600)
        self.state["leases"].add(lease)

    def revoke(self):
        if self.state["leases"]:
            lease = self.state["leases"].pop()
            keys = {key: kv for key, kv in self.state["keys"].items() if kv[2] != lease}
            self.state.update(revision=self._call("lease/revoke", ID=lease), keys=keys)

    def add_user(self):
        name = f"user{len(self.state['users'])}"
        self._call("auth/user/add", name=name, options={"no_password": True})
        self.state["users"].add(name)

    def set_v2(self):
        key = self._rng.choice("xyz")
        self.state["v2"][key] = value = self._rng.randbytes(4).hex()
        with Client([self._cluster.endpoint]) as client:
            client.set(key, value, ttl=self._rng.choice([None, 3600]))

    def compact(self):
        if self.state["revision"] > self._compacted:
            self._compacted = self._call("kv/compaction", revision=self.state["revision"])


def break_uploads(monkeypatch, rng):
    """Makes uploads fail in the middle, or after the file has been stored."""
    store = Destination.store

    def cut_short(parts):
        yield next(iter(parts))
        raise OSError(errno.ENOSPC, "full")

    def unreliable(destination, name, parts):
        fault = rng.choice([None, None, None, "during", "after"])
        size = store(destination, name, cut_short(parts) if fault == "during" else parts)
        if fault:
            raise OSError(errno.EIO, "the response was lost")
        return size

    monkeypatch.setattr(Destination, "store", unreliable)


@pytest.mark.parametrize("seed", SEEDS)
def test_every_moment_of_a_history_can_be_restored(seed, tmp_path, monkeypatch):
    rng = random.Random(seed)
    break_uploads(monkeypatch, random.Random(seed))
    recipient = new_key(tmp_path / "key")
    with Cluster(
        backup_dir=tmp_path / "location",
        backup_continuous=True,
        backup_recipient=[recipient] if seed % 2 else [],
        backup_interval=["1s", "1h", "300ms"][seed % 3],
        backup_keep=1000,
        snapshot_count=40,
        election_timeout=2000,
    ) as cluster:
        wait_until_shipped(cluster.endpoint)
        history = History(cluster, rng)
        kills = rng.sample(range(STEPS), 3)
        for step in range(STEPS):
            history.step()
            if step in kills:
                victims = rng.choice([[cluster.leader], [cluster.leader], list(cluster)])
                for member in victims:
                    member.kill()
                for member in victims:
                    member.start()
                assert cluster.leader
        history.put_many()
        wait_until_shipped(cluster.endpoint)

    location = (tmp_path / "location", "--identity", tmp_path / "key")
    (report,) = inspect(*location)["backups"]
    span, *ahead = report["restorable"]  # The last full backup can be ahead of the segments.
    assert all(each["from_revision"] == history.state["revision"] for each in ahead)
    assert (span["from_revision"], span["to_revision"]) == (1, history.state["revision"])
    assert restored(*location) == history.state
    for revision, state in rng.sample(sorted(history.by_revision.items()), RESTORES):
        assert restored(*location, "--to-revision", revision) == state
    for time_ns, state in rng.sample(sorted(history.by_time.items()), RESTORES // 2):
        assert restored(*location, "--to-time", format_time(time_ns)) == state
