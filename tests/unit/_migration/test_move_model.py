"""Checks `move` against a model, in generated runs and in virtual time.

The model is a single v2 store that gets the writes of all clients. The clients themselves write to
the source and later to the target, also between any two requests of the copier. Unless the copier
names a node, the target must end up as the model does.
"""

import datetime
import itertools
import math
import random
from collections.abc import Callable
from contextlib import nullcontext, suppress
from types import SimpleNamespace
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest

from tests.harness.tiers import first_in_smoke
from vard_http._backup import TransferError
from vard_http._migration import copy_v2
from vard_http._migration.copy_v2 import V2Copier, describe_problems
from vard_http._migration.execution import execute_phases
from vard_http._statemachine.v2 import Directory, Store, StoreError
from vard_http._util import clocks, threads
from vard_http.client import ClientError, Node, OutcomeUnknown, Result
from vard_http.client._tree import parents
from vard_http.client.errors import BY_CODE

SECOND = 10**9  # in nanoseconds
RUNS_PER_FAULT = 10
HIDDEN_KEY = "/a/session/_hidden"
FAULTS = ("long pause", "restart", "timeout", "both sides")


class StoreClient:
    """Has the methods of Client that the copier uses, and executes them on a store."""

    endpoints = ("store",)

    def __init__(self, store: Store, around: Callable = lambda send, is_write: send()) -> None:
        self.store = store
        self._around = around

    def get(self, key, **_):
        def send():
            self.store.get(self._path(key), now=clocks.time_ns())
            node = self._node(key, self.store.peek(self._path(key)))
            return Result("get", node, None, self.store.index)

        return self._send(send, is_write=False)

    def set(self, key, value, *, ttl=None, prev_exist=None, prev_index=0, refresh=False):
        data = (value or "").encode()
        if prev_index:
            swap = self.store.compare_and_swap
            return self._write(swap, key, data, ttl=ttl, prev_index=prev_index, refresh=refresh)
        if prev_exist:
            return self._write(self.store.update, key, data, ttl=ttl, refresh=refresh)
        write = self.store.set if prev_exist is None else self.store.create
        return self._write(write, key, data, ttl=ttl)

    def make_directory(self, key, *, ttl=None, prev_exist=False):
        if prev_exist:
            return self._write(self.store.update, key, b"", ttl=ttl)
        return self._write(self.store.create, key, b"", ttl=ttl, directory=True)

    def create_in_order(self, key, value):
        return self._write(self.store.create, key, value.encode(), in_order=True)

    def delete(self, key, *, dir=False, recursive=False, prev_index=0):
        if prev_index:
            return self._write(self.store.compare_and_delete, key, prev_index=prev_index)
        return self._write(self.store.delete, key, directory=dir, recursive=recursive)

    async def _call(self, call):
        """Executes the request of a plan's step."""
        url = urlsplit(call.request.target)
        key = unquote(url.path.removeprefix("/v2/keys"))
        form = dict(parse_qsl(url.query or (call.request.body or b"").decode(), True))
        prev_index = int(form.get("prevIndex", 0))
        if call.request.method == "DELETE":
            return self.delete(key, dir="dir" in form, prev_index=prev_index)
        options = {
            "ttl": int(form["ttl"]) if form.get("ttl") else None,
            "prev_exist": form["prevExist"] == "true" if "prevExist" in form else None,
        }
        if "dir" in form:
            return self.make_directory(key, **options)
        options |= {"prev_index": prev_index, "refresh": "refresh" in form}
        return self.set(key, form.get("value"), **options)

    def _write(self, method, key, *arguments, ttl=None, **options):
        def send():
            now = clocks.time_ns()
            expiry = {} if ttl is None else {"expires": now + ttl * SECOND}
            event = method(self._path(key), *arguments, now=now, **expiry, **options)
            name = event.path[2:].decode()
            previous = event.prev and self._node(name, event.prev)
            return Result(event.action, self._node(name, event.node or event.prev), previous)

        return self._send(send, is_write=True)

    def _send(self, send, *, is_write):
        try:
            return self._around(send, is_write)
        except StoreError as error:
            raise BY_CODE[error.code](
                error.code, "", error.cause[2:].decode(), error.index
            ) from None

    @staticmethod
    def _path(key):
        return b"/1" + key.rstrip("/").encode()

    def _node(self, key, found):
        node = found.node if isinstance(found, Directory) else found
        children = found.children if isinstance(found, Directory) else {}
        return Node(
            key,
            None if node.value is None else node.value.decode(),
            node.value is None,
            tuple(
                self._node(f"{key.rstrip('/')}/{name.decode()}", child)
                for name, child in children.items()
                if not name.startswith(b"_")
            ),
            node.created,
            node.modified,
            math.ceil((node.expires - clocks.time_ns()) / SECOND) if node.expires else None,
            datetime.datetime.fromtimestamp(node.expires / SECOND) if node.expires else None,
        )


def content(store: Store) -> dict[str, tuple[object, float]]:
    """Returns each node's value and the seconds until it, or a directory above it, expires.

    A queue is a single node, whose value is the list of its entries in the order of their names.
    """
    nodes = {}
    stack = [(StoreClient(store).get("/").node, math.inf)]
    while stack:
        node, left = stack.pop()
        left = left if node.ttl is None else min(left, node.ttl)
        if node.key.endswith("/queue"):
            entries = sorted(node.nodes, key=lambda entry: entry.key)
            nodes[node.key] = [entry.value for entry in entries], left
        else:
            nodes[node.key] = node.value, left
            stack += [(child, left) for child in node.nodes]
    if found := store.peek(b"/1" + HIDDEN_KEY.encode()):
        nodes[HIDDEN_KEY] = found.value, nodes["/a/session"][1]
    return nodes


class Run:
    """Runs three clients and a copier, in the order that a seed gives."""

    def __init__(self, seed: int, faults: tuple[str, ...]) -> None:
        self.random = random.Random(seed)
        self.faults = faults
        self.now = 1_700_000_000.0
        self.source, self.target, self.model = Store(), Store(), Store()
        self.random.choice([self.source, self.target]).index = self.random.choice([0, 40, 300])
        self.sides = dict.fromkeys(("/a", "/b", "/c"), self.source)
        self.stopped: dict[str, int] = {}
        """Maps each client that waits to be moved to the source's index when it stopped."""
        self.leases: dict[str, tuple[str, int]] = {}
        self.writes = 0
        self.changed: set[bytes] = set()
        self.vanished: set[str] = set()
        self.seen: set[str] = set()
        self.printed = ""
        """Has the problems that interrupted copiers have named."""
        self.overtaken: set[str] = set()
        """Has the queues in which a consumer could have taken a key before an earlier one."""
        self.has_synced = False
        self.is_ending = False
        self.source.register_recorder(self._watch)
        self.target.register_recorder(self._check_order)

    def _check_order(self, event, *_) -> None:
        queue = event.path[2:].decode().rpartition("/")[0]
        if self.has_synced and event.action == "create" and queue.endswith("/queue"):
            keys = [node.key for node in StoreClient(self.target).get(queue).node.nodes]
            if event.path[2:].decode() < max(keys, default=""):
                self.overtaken.add(queue)

    def _watch(self, event, *_) -> None:
        if not event.refresh:
            self.changed.add(event.path[2:])

    def start_copier(self) -> None:
        clients = (StoreClient(store, self._interfere) for store in (self.source, self.target))
        hidden = [HIDDEN_KEY.encode()] if HIDDEN_KEY in content(self.source) else []
        self.copier = V2Copier(*clients, hidden, lambda *_: None)
        self.copier.start_following()
        self.changed = {b"/"}
        self.follow()

    def _interfere(self, send, is_write):
        """Lets clients act before a request of the copier, and makes some writes time out."""
        if not self.is_ending and self.random.random() < 0.15:
            self.act()
        if "timeout" in self.faults and is_write and self.random.random() < 0.05:
            if self.random.random() < 0.5:
                send()
            raise OutcomeUnknown({})
        return send()

    def follow(self) -> None:
        """Does one round of `follow_changes`, and moves the clients that may move."""
        index = self.source.index
        paths = self.changed | self.copier.paths_due_for_ttl_check()
        self.changed = set()
        try:
            left = self.copier.copy_paths(sorted(paths)) if paths else set()
        except TransferError, OutcomeUnknown:
            left = paths
        self.changed |= left
        if not left:
            self.copier.mark_synced(index)
            self.has_synced = True
            for client in [client for client, at in self.stopped.items() if at <= index]:
                del self.stopped[client]
                self.sides[client] = self.target

    def wait(self, seconds: int) -> None:
        """Lets time pass, during which running clients renew their leases at the last moment."""
        for _ in range(seconds):
            self.now += 0.97
            for store in (self.source, self.target, self.model):
                store.delete_expired(clocks.time_ns())
            expected = content(self.model)
            copied = content(self.target)
            for key, (client, ttl) in list(self.leases.items()):
                if key not in expected:
                    del self.leases[key]
                    continue
                if self.has_synced and key in self.seen and key not in copied:
                    self.vanished.add(key)
                if expected[key][1] <= 2 and client not in self.stopped:
                    self._renew(client, key, ttl)
            self.seen = set(copied)

    def _renew(self, client: str, key: str, ttl: int) -> None:
        is_directory = isinstance(self.model.peek(b"/1" + key.encode()), Directory)
        if is_directory and self.random.random() < 0.5:
            self._do(client, lambda c: c.make_directory(key, ttl=ttl, prev_exist=True))
        else:
            self._do(client, lambda c: c.set(key, None, ttl=ttl, prev_exist=True, refresh=True))

    def _do(self, client: str, write: Callable[[StoreClient], object]) -> None:
        with suppress(ClientError):
            write(StoreClient(self.sides[client]))
            write(StoreClient(self.model))

    def act(self) -> None:
        """Makes one write of a random client."""
        choose = self.random.choice
        client = choose(list(self.sides))
        if client in self.stopped:
            return
        self.writes += 1
        value = str(self.writes)
        key = client + choose(["/k", "/l", "/d", "/d/k", "/d/e/k"])
        own = [key for key, (owner, _) in self.leases.items() if owner == client]
        ttl = choose([4, 5, 20, 100])
        match choose(["set", "set", "delete", "post", "pop", "lease", "session", "use", "drop"]):
            case "set":
                self._do(client, lambda c: c.set(key, value))
            case "delete":
                self._do(client, lambda c: c.delete(key, recursive=True))
            case "post":
                self._do(client, lambda c: c.create_in_order(f"{client}/queue", value))
            case "pop":
                self._do(client, lambda c: _pop(c, f"{client}/queue"))
            case "lease":
                self._do(client, lambda c: c.set(f"{client}/t{value}", value, ttl=ttl))
                self.leases[f"{client}/t{value}"] = client, ttl
            case "session":
                self._do(client, lambda c: c.make_directory(f"{client}/t{value}", ttl=ttl))
                self._do(client, lambda c: c.set(f"{client}/t{value}/k", value))
                self.leases[f"{client}/t{value}"] = client, ttl
            case "use" if own and (lease := choose(own)) in content(self.model):
                self._do(client, lambda c: c.set(f"{lease}/{ttl}", value))
            case "drop" if own:
                del self.leases[choose(own)]

    def _write_on_any_side(self) -> None:
        self.writes += 1
        key = f"/shared/{self.random.randrange(3)}"
        for store in (self.random.choice([self.source, self.target]), self.model):
            StoreClient(store).set(key, str(self.writes))

    def run(self) -> str:
        """Returns the copier's error, or "" for exit status 0."""
        # In a large tree the copier reads single paths, and in a small one everything.
        for number in range(self.random.choice([1, 80])):
            for store in (self.source, self.model):
                StoreClient(store).set(f"/still/{number}", "")
        self._do("/a", lambda c: c.make_directory("/a/session", ttl=20))
        self._do("/a", lambda c: c.set(HIDDEN_KEY, "1"))
        self.leases["/a/session"] = "/a", 20
        if self.random.random() < 0.3:  # a test of the new server has left an empty directory
            for store in (self.target, self.model):
                StoreClient(store).make_directory("/tested")
        for _ in range(12):
            self.act()
        self.start_copier()
        for _ in range(40):
            self._step()
        self.is_ending = True
        self.faults = ()
        self.follow()
        try:
            list(self.copier.copy(following=True))
        except TransferError as error:
            return " ".join([str(error), *describe_problems(self.copier.problems)])
        return ""

    def _step(self) -> None:
        for _ in range(self.random.randrange(3)):
            self.act()
        client = self.random.choice(list(self.sides))
        if self.random.random() < 0.1 and self.sides[client] is self.source:
            self.stopped.setdefault(client, self.source.index)
        if self.random.random() < 0.08:
            match self.random.choice(["pause", *self.faults]):
                case "pause":
                    self.wait(10)
                case "long pause":
                    self.wait(40)
                case "restart":
                    self.wait(self.random.choice([0, 3, 40]))
                    self.printed += " ".join(describe_problems(self.copier.problems))
                    # No run can know of a key that has also expired in the source meanwhile.
                    self.vanished &= content(self.source).keys()
                    self.start_copier()
                    # What was missing between two runs is named now, and a later write settles it.
                    named = " ".join(describe_problems(self.copier.problems))
                    self.vanished = {key for key in self.vanished if key not in named}
                    # Settling a key neither removes its directory, nor repairs its queue.
                    for path in self.copier.problems:
                        self.printed += " ".join(map(bytes.decode, parents(path))) + " "
                case "both sides":
                    for _ in range(3):
                        self._write_on_any_side()
        self.follow()
        self.wait(1)
        self.follow()

    def wrong_nodes(self) -> set[str]:
        """Returns the nodes that differ from the model's, except those about to expire."""
        expected = content(self.model)
        actual = content(self.target)
        wrong = self.vanished | self.overtaken
        for key in expected.keys() | actual.keys():
            value, left = expected.get(key, ("absent", 0))
            actual_value, actual_left = actual.get(key, ("absent", 0))
            # A copy that an earlier run has extended keeps that TTL, and close TTLs are equal.
            is_expiring = left <= 1 and actual_left <= 31
            if not is_expiring and (value != actual_value or not -4 < _gap(actual_left, left) < 32):
                wrong.add(key)
        return wrong


def _gap(one: float, other: float) -> float:
    return 0 if one == other else one - other


def _pop(client: StoreClient, queue: str) -> None:
    if keys := sorted(node.key for node in client.get(queue).node.nodes):
        client.delete(keys[0])


@pytest.fixture
def new_run(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Run]:
    """Returns a function that creates a Run. The copier then has its clock, and no threads."""

    def map_backwards(function, items):
        """Runs the calls in the order that is worst for code that relies on their order."""
        return [function(item) for item in reversed(list(items))][::-1]

    def execute_backwards(client, phases, execute):
        return execute_phases(client, [phase[::-1] for phase in phases], execute)

    monkeypatch.setattr(copy_v2, "execute_phases", execute_backwards)
    inline = SimpleNamespace(map=map_backwards)
    monkeypatch.setattr(threads, "ThreadPoolExecutor", lambda _: nullcontext(inline))

    def create(seed: int, faults: tuple[str, ...] = ()) -> Run:
        run = Run(seed, faults)
        monkeypatch.setattr(clocks, "monotonic", lambda: run.now)
        monkeypatch.setattr(clocks, "time_ns", lambda: int(run.now * SECOND))
        return run

    return create


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_clients_that_move_as_the_guide_says_lose_nothing_and_get_status_0(new_run, seed) -> None:
    run = new_run(seed)
    assert (run.run(), run.wrong_nodes()) == ("", set())


@pytest.mark.ci
@pytest.mark.parametrize("faults", [*((fault,) for fault in FAULTS), FAULTS], ids="+".join)
def test_after_faults_every_wrong_node_is_named(new_run, faults) -> None:
    for number in range(RUNS_PER_FAULT):
        run = new_run(number, faults)
        error = run.run() + run.printed
        assert [key for key in run.wrong_nodes() if key not in error] == [], (number, error)


def test_keys_with_ttls_are_imported_once_however_long_that_takes(new_run) -> None:
    run = new_run(0)
    for number in range(100):
        StoreClient(run.source).set(f"/k/{number}", "", ttl=1000)

    def slowly(send, is_write):
        run.now += 1
        return send()

    copier = V2Copier(StoreClient(run.source), StoreClient(run.target, slowly), (), lambda *_: None)
    list(copier.copy())

    assert copier.written == 100
    originals = content(run.source)
    assert all(
        0 <= _gap(left, originals[key][1]) <= 2 for key, (_, left) in content(run.target).items()
    )


def test_a_queue_whose_names_are_too_far_ahead_is_copied_and_named(new_run) -> None:
    run = new_run(0)
    run.source.index = 10**7
    StoreClient(run.source).create_in_order("/queue", "first")
    copier = V2Copier(StoreClient(run.source), StoreClient(run.target), (), lambda *_: None)

    with pytest.raises(TransferError, match="would sort before those that were copied to /queue:"):
        list(copier.copy())
    assert content(run.target) == content(run.source)


class Scene:
    """Has a client for each side of a Run, whose tree is so large that single paths are read."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.source, self.target = StoreClient(run.source), StoreClient(run.target)
        self.around = lambda send, is_write: send()
        """Wraps each request of the copier to the target."""
        for number in range(200):
            self.source.set(f"/still/{number}", "")

    def start(self, *, overwrite: bool = False) -> None:
        target = StoreClient(self.run.target, lambda *request: self.around(*request))
        self.run.copier = V2Copier(self.source, target, (), lambda *_: None, overwrite=overwrite)
        self.run.copier.start_following()
        self.run.changed = {b"/"}
        self.run.follow()

    def follow(self, seconds: int = 1) -> None:
        for _ in range(seconds):
            self.run.follow()
            self.run.wait(1)

    def end(self) -> str:
        """Returns the copier's error, or "" for exit status 0."""
        self.follow()
        try:
            list(self.run.copier.copy(following=True))
        except TransferError as error:
            return str(error)
        return ""

    def value(self, key: str) -> object:
        return content(self.run.target).get(key, ("absent",))[0]


@pytest.fixture
def scene(new_run) -> Scene:
    return Scene(new_run(0))


@pytest.mark.parametrize("trouble", ["none", "slow", "lost response"])
@pytest.mark.parametrize("position", range(8))
def test_a_renewal_at_any_moment_after_the_original_expired_holds_or_is_named(
    scene, position, trouble
) -> None:
    scene.source.make_directory("/s", ttl=5)
    for number in range(5):
        scene.source.set(f"/s/{number}", "1")
    scene.start()
    scene.run.wait(6)
    requests = itertools.count()
    renewals = []

    def renew_once(send, is_write):
        if next(requests) != position:
            return send()
        with suppress(ClientError):
            renewals.append(scene.target.make_directory("/s", ttl=600, prev_exist=True))
        result = send()
        if trouble == "slow":
            scene.run.wait(2)
        if trouble == "lost response":
            raise OutcomeUnknown({})
        return result

    scene.around = renew_once
    scene.follow(5)
    scene.around = lambda send, is_write: send()
    error = scene.end()

    values = {scene.value(f"/s/{number}") for number in range(5)}
    is_right = values == ({"1"} if renewals else {"absent"})
    assert (is_right and not error) or (trouble != "none" and "replaced: /s" in error)


@pytest.mark.parametrize("pause", range(4))
def test_a_directory_that_the_source_creates_again_after_its_expiry_is_copied(scene, pause) -> None:
    scene.source.make_directory("/s", ttl=5)
    scene.source.set("/s/old", "1")
    scene.source.set("/s/same", "1")
    scene.start()
    scene.run.wait(6)
    scene.run.follow()
    scene.run.wait(pause)
    scene.source.make_directory("/s", ttl=100)
    scene.source.set("/s/same", "1")
    scene.follow(5)
    assert (scene.end(), scene.value("/s/old"), scene.value("/s/same")) == ("", "absent", "1")


@pytest.mark.parametrize(("written", "is_named"), [(None, True), ("new", False), ("newer", False)])
def test_a_refresh_does_not_settle_a_stale_value(scene, written, is_named) -> None:
    scene.source.set("/k", "new", ttl=300)
    scene.target.set("/k", "stale", ttl=300)
    scene.start()
    scene.target.set("/k", written, ttl=300, prev_exist=True, refresh=written is None)
    assert ("left unchanged: /k" in scene.end()) == is_named


def test_the_source_may_create_a_key_that_only_the_target_had_and_has_deleted(scene) -> None:
    scene.target.set("/lock", "stale")
    scene.start(overwrite=True)
    scene.target.delete("/lock")
    scene.source.set("/lock", "live")
    assert (scene.end(), scene.value("/lock")) == ("", "live")


def test_a_key_that_only_the_target_has_puts_no_other_key_in_doubt(scene) -> None:
    scene.target.set("/test", "")
    scene.start()
    assert list(scene.run.copier.problems) == [b"/test"]


def test_a_resumed_run_names_its_doubts_in_short_lines_and_writes_settle_them(scene) -> None:
    scene.target.set("/still/0", "")
    scene.start()
    lines = list(describe_problems(scene.run.copier.problems))
    assert " ".join(lines).count("/still/") == 199
    assert "--overwrite" in lines[-1]
    assert max(map(len, [*lines, scene.end()])) < 500
    scene.target.delete("/still/1")
    for number in range(2, 200):
        scene.target.set(f"/still/{number}", "moved")
    assert scene.end() == ""


def test_a_queue_is_in_order_although_a_copy_has_outlived_its_original(scene) -> None:
    first = scene.source.create_in_order("/queue", "first").node.key
    scene.source.set(first, "first", ttl=8)
    scene.start()
    scene.source.create_in_order("/queue", "second")
    scene.follow()
    scene.target.set(first, None, ttl=600, prev_exist=True, refresh=True)
    scene.follow(10)
    assert (scene.end(), scene.value("/queue")) == ("", ["first", "second"])


def test_a_burst_of_in_order_keys_reaches_a_consumer_in_order(scene) -> None:
    scene.start()
    for number in range(10):
        scene.source.create_in_order("/queue", str(number))
    assert (scene.end(), scene.run.overtaken) == ("", set())


def test_a_key_that_a_consumer_may_have_got_twice_stays_named_after_both_sides_lose_it(scene):
    scene.target.set("/still/0", "")
    key = scene.source.create_in_order("/queue", "job").node.key
    scene.start()
    for client in (scene.target, scene.source):
        client.delete(key)
        scene.follow()
    assert key.encode() in scene.run.copier.problems
