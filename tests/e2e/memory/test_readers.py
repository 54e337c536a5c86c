"""No reader kills or stalls a member, whatever it reads and however slowly.

READS lists everything that holds memory for a client. A case draws some of them, each for a group
of fast, slow or stopped clients, beside writers that replace what is being read.
"""

import asyncio
import itertools
import json
import math
import random
import shutil
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

import h2.connection
import h2.settings
import hpack
import pytest
from hyperframe.frame import Frame, HeadersFrame

from tests.harness.clients import v2, v3
from tests.harness.clients.http1 import MalformedResponse
from tests.harness.clients.wire import ConnectionEnded, request_bytes
from tests.harness.servers.cgroups import cluster_in_cgroups
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import SnapshotRequest
from vard_http._protobuf.protobuf import encode

pytestmark = pytest.mark.timeout(1800)

LARGE_WINDOW = 1 << 30
SLOW_BYTES_PER_SECOND = 250_000
FAST_GROUP_BYTES = 400 << 20
FAST_REQUESTS = 2
"""Fast clients leave after this much, or they would take all of the member's time."""
WRITING_BYTES = 1 << 20
OVERLOAD = (OSError, ConnectionEnded, MalformedResponse, json.JSONDecodeError)
MISTAKES = {b"HTTP/1.1 %d" % status for status in (400, 403, 405)}
PACES = ("fast", "slow", "stopped")


def get(target):
    return request_bytes("GET", target)


def post(path, **message):
    return request_bytes("POST", path, {"X-Vard-Ui": "1"}, json.dumps(message).encode())


def over_http2(method, path, headers=(), body=b"", end=True):
    """Returns a whole connection's output. Its windows are so large that only TCP pushes back."""
    client = h2.connection.H2Connection()
    client.initiate_connection()
    client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: LARGE_WINDOW})
    client.increment_flow_control_window(LARGE_WINDOW)
    head = {":method": method, ":scheme": "http", ":authority": "127.0.0.1", ":path": path}
    client.send_headers(1, [*head.items(), *headers])
    client.send_data(1, body, end_stream=end)
    return client.data_to_send()


def grpc(method, request, end=True):
    message = encode(request)
    framed = b"\0" + len(message).to_bytes(4) + message  # The first byte means "not compressed".
    headers = [("content-type", "application/grpc")]
    return over_http2("POST", f"/etcdserverpb.{method}", headers, framed, end)


RANGE = {"key": v3.to_base64("/d/"), "range_end": v3.to_base64("/d0")}
V2_DIRECTORY = {"key": v3.to_base64("/d"), "api": 2, "below": True}
V3_PREFIX = {"key": RANGE["key"], "below": True}
V2_WATCH = "/v2/keys/d?wait=true&recursive=true"
WATCH = pb.WatchRequest(create_request=pb.WatchCreateRequest(b"/d/", b"/d0", start_revision=2))

READS = {
    "v2-listing": lambda _: get("/v2/keys/d"),
    "v2-sorted-tree": lambda _: get("/v2/keys/?recursive=true&sorted=true"),
    "v2-listing-http2": lambda _: over_http2("GET", "/v2/keys/d?quorum=true"),
    "v2-stream": lambda _: get(f"{V2_WATCH}&stream=true"),
    "v2-stream-http2": lambda _: over_http2("GET", f"{V2_WATCH}&stream=true"),
    "v2-long-poll": lambda _: get(V2_WATCH),
    "v2-history": lambda past: post("/vard/history", **V2_DIRECTORY, then=past.index),
    "v3-range": lambda _: grpc("KV/Range", pb.RangeRequest(b"/d/", b"/d0")),
    "v3-range-json": lambda _: post("/v3/kv/range", **RANGE),
    "v3-watch": lambda _: grpc("Watch/Watch", WATCH, end=False),
    "v3-watch-json": lambda _: post("/v3/watch", create_request={**RANGE, "prev_kv": True}),
    "v3-history": lambda past: post("/vard/history", **V3_PREFIX, then=past.revision),
    "v3-snapshot": lambda _: grpc("Maintenance/Snapshot", SnapshotRequest()),
    "backup": lambda _: get("/vard/backup"),
    "log-download": lambda _: get("/vard/backup?log=true"),
    "backup-of-subtree": lambda _: get("/vard/backup?v2-subtree=/d"),
    "ui-page": lambda _: get("/ui/tree/d?limit=25000"),
    "ui-subtree": lambda _: get("/ui/tree/d?base64&recursive"),
    "ui-search": lambda _: get("/ui/search/?q=d&limit=25000"),
    "ui-events": lambda past: get(f"/ui/events/d?after={past.index}"),
    "ui-listing": lambda _: get("/ui/v2/keys/d"),
    "usage-report": lambda _: post("/ui/vard/usage", depth=2, limit=1000),
    "search-report": lambda _: post("/ui/vard/search", text="d", values=True, limit=1000),
    "changes-report": lambda past: post("/ui/vard/changes", after=past.revision),
    "watchers-report": lambda _: post("/ui/vard/watchers"),
    "v2-usage-report": lambda _: post("/ui/vard/v2-usage", depth=2, limit=1000),
    "locks-report": lambda _: post("/ui/vard/locks", limit=1000),
    "v2-key": lambda _: get("/v2/keys/d/0?quorum=true"),
}
"""Each returns the bytes that a client sends, given the position before the last round."""


class ReaderGroup(NamedTuple):
    read: str
    pace: str
    clients: int


class Case(NamedTuple):
    groups: tuple[ReaderGroup, ...]
    keys: int = 800
    """Each API has this many keys."""
    value_bytes: int = 40_000
    rounds: int = 3
    """In each, a further part of the groups arrives, and up to 1,000 keys are overwritten."""
    stay_seconds: float = 5
    """The readers stay this long after the last round, which is enough to count as stalled."""

    def reads_only(self, *prefixes):
        return all(group.read.startswith(prefixes) for group in self.groups)


def draw(seed):
    """Any len(READS) consecutive seeds begin with each read once."""
    rng = random.Random(seed)
    names = [list(READS)[seed % len(READS)], *rng.sample(list(READS), 2)]
    groups = [ReaderGroup(names[0], pace, rng.choice([4, 32])) for pace in PACES]
    groups += [ReaderGroup(name, rng.choice(PACES), rng.choice([4, 32, 100])) for name in names[1:]]
    keys, value_bytes = rng.choice([(800, 40_000), (800, 40_000), (45_000, 20), (40, 700_000)])
    return Case(tuple(groups), keys, value_bytes)


class Position(NamedTuple):
    index: int
    revision: int


def position_of(server):
    header = v3.post_v3(server, "kv/range", key=v3.to_base64("none"))["header"]
    return Position(v2.etcd_index(server), int(header["revision"]))


def write(server, case, numbers, *, in_v3=True):
    """Writes the keys that are read. A large write may be rejected for a while, and is repeated."""
    value = random.randbytes(case.value_bytes // 2).hex()

    def put_v2(batch):
        with server.connect() as connection:
            keys = (f"d/{number}?noValueOnSuccess=true" for number in batch)
            return all(v2.put(connection, key, value).status < 300 for key in keys)

    def put_v3(batch):
        keys = [v3.to_base64(f"/d/{number}") for number in batch]
        puts = [{"request_put": {"key": key, "value": v3.to_base64(value)}} for key in keys]
        return "header" in v3.post_v3(server, "kv/txn", success=puts)

    def succeeds(put, batch):
        assert server.alive, f"the member was killed:\n{server.log()[-2000:]}"
        with suppress(*OVERLOAD):
            return put(batch)

    def write_batch(batch):
        for put in puts:
            wait_until(lambda put=put: succeeds(put, batch), "a write", timeout=300)

    puts = [put_v2, put_v3] if in_v3 else [put_v2]
    batch_size = min(100, 1 + 100_000 // len(value))
    # Each write waits for a sync and for the readers' turns, so few clients would take very long.
    with ThreadPoolExecutor(min(64, 4 + WRITING_BYTES // len(value))) as pool:
        list(pool.map(write_batch, itertools.batched(numbers, batch_size, strict=False)))


@pytest.fixture(scope="module")
def start_member():
    """Returns a function that starts a member with a case's keys, which are written only once."""
    members = {}

    @contextmanager
    def start(case):
        shape = case.keys, case.value_bytes
        if shape not in members:
            (server,) = stack.enter_context(cluster_in_cgroups(1, [])).servers
            write(server, case, range(case.keys))
            server.terminate()
            shutil.copytree(server.directory / "data", server.directory / "filled")
            members[shape] = server
        server = members[shape]
        shutil.rmtree(server.directory / "data")
        shutil.copytree(server.directory / "filled", server.directory / "data")
        (server.directory / "log").unlink()
        server.start()
        try:
            yield server
        finally:
            if server.alive:
                server.kill()

    with ExitStack() as stack:
        yield start


def status_of(server, request):
    """Returns the status of a response in either protocol. A gRPC error counts as 500."""
    with socket.create_connection(("127.0.0.1", server.port), TIMEOUT_SECONDS) as connection:
        connection.sendall(request)
        with connection.makefile("rb") as response:
            if not request.startswith(b"PRI "):
                return int(response.readline().split()[1])
            while True:
                frame, length = Frame.parse_frame_header(memoryview(response.read(9)))
                payload = response.read(length)
                if isinstance(frame, HeadersFrame):
                    fields = dict(hpack.Decoder().decode(payload))
                    return 500 if "grpc-status" in fields else int(fields[":status"])


async def read(port, request, group, first_lines):
    """Sends `request`, and again whenever the response seems complete or the connection ends."""
    loop = asyncio.get_running_loop()
    pace = group.pace
    remaining_bytes = FAST_GROUP_BYTES // group.clients if pace == "fast" else math.inf
    for _ in range(FAST_REQUESTS) if pace == "fast" else itertools.count():
        with suppress(OSError), socket.socket() as connection:
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            await loop.sock_connect(connection, ("127.0.0.1", port))
            await loop.sock_sendall(connection, request)
            data = await loop.sock_recv(connection, 12)
            first_lines.add(data)
            if pace == "stopped":
                await asyncio.sleep(math.inf)  # Its timer keeps the task from being collected.
            while data:
                remaining_bytes -= len(data)
                if remaining_bytes < 0:
                    return
                await asyncio.sleep(len(data) / SLOW_BYTES_PER_SECOND if pace == "slow" else 0)
                async with asyncio.timeout(2):
                    data = await loop.sock_recv(connection, 64 << 10)
        await asyncio.sleep(0.2)


@contextmanager
def loop_in_thread():
    """Yields a function that starts a coroutine in another thread. All are cancelled at the end."""
    loop = asyncio.new_event_loop()
    stopped = asyncio.Event()

    def run():
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(stopped.wait())

    with ThreadPoolExecutor(1) as pool:
        pool.submit(run)
        try:
            yield lambda coroutine: asyncio.run_coroutine_threadsafe(coroutine, loop)
        finally:
            loop.call_soon_threadsafe(stopped.set)


@contextmanager
def modest_client(server):
    """Holds a lock and lists a small directory throughout the block. No call may fail."""
    done = threading.Event()

    def run():
        slowest = 0
        while not done.wait(0.1):
            started = time.monotonic()
            v2.write(server, "modest/lock", "mine", ttl=600)
            assert b"mine" in v2.get(server, "/v2/keys/modest").body
            v3.put(server, "modest", "mine")
            assert v3.get(server, "modest") == "mine"
            slowest = max(slowest, time.monotonic() - started)
        print(f"the modest client's four calls took at most {slowest:.2f} s")

    with ThreadPoolExecutor(1) as pool:
        client = pool.submit(run)
        try:
            yield
        finally:
            done.set()
        client.result()


def all_at_once(*prefixes):
    names = [name for name in READS if name.startswith(prefixes)]
    return Case(tuple(ReaderGroup(name, pace, 6) for name in names for pace in PACES), rounds=2)


SLOW_LISTINGS = Case((ReaderGroup("v2-listing", "slow", 6),), rounds=6, stay_seconds=0)
MANY_LISTINGS = Case(tuple(ReaderGroup("v2-listing", pace, 48) for pace in PACES), 45_000, 20)
MANY_LARGE_VALUES = Case((ReaderGroup("v2-key", "slow", 600),), 40, 700_000)
HOLDERS_OF_OLD_VALUES = ("backup", "v2-listing", "v3-range-json")
FULL_KEYS = Case(tuple(ReaderGroup(read, "slow", 6) for read in HOLDERS_OF_OLD_VALUES), keys=1080)


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(SLOW_LISTINGS, id="slow-listings"),
        pytest.param(MANY_LISTINGS, id="many-listings"),
        pytest.param(FULL_KEYS, id="full-keys"),
        pytest.param(MANY_LARGE_VALUES, id="many-large-values"),
        pytest.param(all_at_once("v2-"), id="all-of-v2"),
        pytest.param(all_at_once("ui-"), id="all-of-the-ui"),
        pytest.param(all_at_once(""), id="everything"),
        *(pytest.param(draw(seed), id=f"{seed}-{name}") for seed, name in enumerate(READS)),
    ],
)
def test_no_member_is_killed_and_a_modest_client_is_served(case, start_member):
    with start_member(case) as server:
        in_v3 = not case.reads_only("v2-", "ui-")
        first_lines = {group.read: set() for group in case.groups}
        past = position_of(server)
        with modest_client(server), loop_in_thread() as start:
            for _ in range(case.rounds):
                for group in case.groups:
                    request = READS[group.read](past)
                    for _ in range(group.clients // case.rounds):
                        start(read(server.port, request, group, first_lines[group.read]))
                past = position_of(server)
                write(server, case, range(min(case.keys, 1000)), in_v3=in_v3)
            time.sleep(case.stay_seconds)
        print(case, first_lines, "peak in MiB:", memory_bytes(server, "VmHWM") >> 20)
        assert server.alive
        assert "Traceback" not in server.log()
        for name, lines in first_lines.items():
            assert not lines & MISTAKES, f"{name} is no valid request"
        now = position_of(server)
        write(server, case, [0])
        for name in first_lines:
            served = (200, 413) if name == "ui-subtree" else (200,)  # It refuses a large subtree.
            assert status_of(server, READS[name](now)) in served, f"{name} after the readers left"
        wait_until(lambda: v2.watcher_count(server) == 0, "the watches have ended")
        assert len(json.loads(v2.get(server, "/v2/keys/d").body)["node"]["nodes"]) == case.keys
