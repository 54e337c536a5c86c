"""Creates, deletes and compacts v3 keys at the memory limit, with the kernel as the judge."""

import random
import threading
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

from tests.harness.clients.http1 import MalformedResponse
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.clients.wire import ConnectionEnded, ReadTimeout
from tests.harness.servers.cgroups import cluster_in_cgroups
from tests.harness.servers.processes import ServerDied
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

KEYS_PER_TXN = 125
PREFIX = "/runaway/"
ALL = {"key": to_base64(PREFIX), "range_end": to_base64("/runaway0")}
NO_SPACE = "database space exceeded"
FILL_SECONDS = 600
"""Three members that share a busy core need minutes for half a million keys."""


class Runaway:
    """Creates keys with names of 50 bytes through all members, whatever they respond."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.created = 0
        self.rejections = 0
        self._numbers = count()
        self._stopped = threading.Event()

    @contextmanager
    def running(self):
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(self._write, server) for server in 2 * self.cluster.servers]
            try:
                yield self
            finally:
                self._stopped.set()
            for writer in writers:
                writer.result()

    def _write(self, server):
        while not self._stopped.is_set():
            keys = (key_of(next(self._numbers)) for _ in range(KEYS_PER_TXN))
            puts = [{"request_put": {"key": key, "value": to_base64("0123456789")}} for key in keys]
            error = call(server, "kv/txn", success=puts).get("error", "")
            self.created += 0 if error else KEYS_PER_TXN
            self.rejections += NO_SPACE in error
            if error:
                time.sleep(0.05)

    def wait_until(self, condition, what):
        def holds():
            for server in self.cluster.servers:
                assert server.alive, f"{server.endpoint.name} was killed:\n{server.log()[-2000:]}"
            return condition()

        return wait_until(holds, what, FILL_SECONDS)

    def fill(self, max_keys=float("inf")):
        """Waits until `max_keys` more keys exist, or until new ones are rejected."""
        created, rejections = self.created, self.rejections
        self.wait_until(
            lambda: self.created - created >= max_keys or self.rejections > rejections + 20,
            "new keys or rejections",
        )

    def succeed(self, path, **request):
        def attempt():
            response = call(self.cluster.servers[0], path, **request)
            is_done = "error" not in response or "compacted" in response["error"]
            return is_done and response

        return self.wait_until(attempt, path)

    def delete(self, share=1.0):
        """Deletes this share of the keys, the oldest first."""
        live = dict(ALL)
        if share < 1 and (kvs := self.succeed("kv/range", **live, limit=1).get("kvs")):
            first = int(b64decode(kvs[0]["key"]).removeprefix(PREFIX.encode()))
            live["range_end"] = key_of(first + int(share * (next(self._numbers) - first)))
        self.succeed("kv/deleterange", **live)

    def compact(self):
        revision = self.succeed("kv/range", key=to_base64("none"))["header"]["revision"]
        self.succeed("kv/compaction", revision=revision)

    def resume(self, mode):
        """Does what `vardctl check` advises until the client has created many keys again."""
        created = self.created
        while self.created < created + 200_000:
            self.fill(200_000)
            if mode == "alarm":
                self.compact()


def key_of(number):
    return to_base64(f"{PREFIX}{number:041}")


def call(server, path, **request):
    try:
        return post_v3(server, path, **request)
    except (OSError, ConnectionEnded, MalformedResponse, ReadTimeout, ServerDied) as error:
        return {"error": repr(error)}


@contextmanager
def runaway_at_the_limit(size, mode):
    flags = [f"--quota-mode={mode}"]
    with cluster_in_cgroups(size, flags) as cluster, Runaway(cluster).running() as runaway:
        runaway.fill()
        assert runaway.created > 300_000
        yield runaway


@pytest.mark.parametrize("mode", ["recover", "alarm"])
def test_a_client_goes_on_writing_after_all_its_keys_were_deleted(mode):
    with runaway_at_the_limit(1, mode) as runaway:
        runaway.delete()
        runaway.resume(mode)


def test_a_full_member_catches_up_from_a_snapshot_of_other_keys():
    with runaway_at_the_limit(3, "recover") as runaway:
        absent = runaway.cluster.servers.pop()
        absent.kill()
        try:
            runaway.delete()
            runaway.resume("recover")
            runaway.fill()
        finally:
            runaway.cluster.servers.append(absent)
        absent.start(FILL_SECONDS)
        runaway.wait_until(lambda: "snapshot installed" in absent.log(), "the snapshot")
        runaway.wait_until(lambda: "kvs" in call(absent, "kv/range", **ALL, limit=1), "a read")


@pytest.mark.parametrize("mode", ["recover", "alarm"])
@pytest.mark.parametrize(("size", "seed"), [(1, 0), (1, 1), (1, 2), (3, 3), (3, 4)])
def test_no_mix_of_creating_deleting_compacting_and_restarting_kills_a_member(size, seed, mode):
    rng = random.Random(f"{seed}-{mode}")
    with runaway_at_the_limit(size, mode) as runaway:
        for _ in range(4):
            runaway.delete(rng.choice((0.3, 0.7, 1, 1)))
            for step in rng.choices(("create", "compact", "restart"), k=3):
                print(step, "after", runaway.created, "keys")
                if step == "create":
                    runaway.fill(rng.choice((20_000, 100_000, 500_000)))
                elif step == "compact":
                    runaway.compact()
                else:
                    server = rng.choice(runaway.cluster.servers)
                    runaway.wait_until(lambda: True, "all members run")
                    rng.choice((server.kill, server.terminate))()
                    server.start(FILL_SECONDS)
        runaway.delete()
        runaway.resume(mode)
