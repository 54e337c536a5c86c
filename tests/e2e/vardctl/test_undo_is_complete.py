"""An undo is complete or says what may be missing, and does not say so without a reason.

Each seed draws changes, limits and faults, among them wrong clocks and a standby that lags.
`undo`, `diff` and the web UI's route are then compared with a model that has every past state.
UNDO_SEEDS=0:200 runs other seeds.
"""

import os
import random
import re
import shlex
import threading
import time
from base64 import b64decode
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime

import msgspec
import pytest

from tests.harness.clients.reports import send, v2_client, v3_client
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.in_process.leaps import count_as_elapsed
from tests.harness.servers.standby import await_equal, await_status
from tests.harness.waiting import wait_until
from vard_http._replica import peer_clocks
from vard_http._replica.disk import snapshotter
from vard_http._standby import session
from vard_http._standby.progress import Progress
from vard_http._statemachine.mvcc.keys.ages import AgingClock
from vard_http._statemachine.v2 import event_history
from vard_http._storage.history import buffer
from vard_http._util import clocks
from vard_http.embed import Cluster, Server

SECOND = 10**9
DAY = 24 * 3600 * SECOND
UNLIMITED = 1 << 30

DIRECTORIES = ("/app", "/app/sub", "/apple", "/queue", "/hidden")
EXCLUDED = "/hidden/"
SEEDS_PER_TEST = 4
FIRST_SEED, END_SEED = map(int, os.environ.get("UNDO_SEEDS", "0:24").split(":"))

MAX_NEEDLESS_SHARE = 0.3
"""Of the undos that could restore everything, this share may warn or ask for a revision."""

CLOCK_ERRORS_NS = (-40 * DAY, -DAY, -600 * SECOND, 600 * SECOND, DAY, 40 * DAY)

seeds = pytest.mark.parametrize(
    "first_seed",
    [
        pytest.param(seed, marks=[pytest.mark.ci] if seed == 0 else [])
        for seed in range(FIRST_SEED, END_SEED, SEEDS_PER_TEST)
    ],
)


@dataclass
class Moment:
    """Holds the keys of one API at a revision, and what has happened to the history since."""

    api: int
    revision: int
    time_ns: int
    keys: dict
    needed_from_ns: int
    """v2's history shows that it reaches the moment by the last write before it, at this time."""
    is_within_limits: bool
    has_deleted_keys: bool
    """The history must still have the v3 keys that were deleted since."""
    overwritten: frozenset = frozenset()
    is_after_lag: bool = False
    """A standby has got the changes around this moment late."""


@dataclass(frozen=True)
class Selection:
    key: str
    flag: str = ""

    def includes(self, key):
        if self.flag == "--prefix" or self.key.endswith("/"):
            return key.startswith(self.key)
        return key == self.key or key.startswith(f"{self.key}/")


class World:
    """Changes one member or a cluster at random, and keeps the model up to date."""

    def __init__(self, seed, monkeypatch, data_dir, resources):
        self.rng = rng = random.Random(seed)
        self.offset_ns = -1000 * DAY  # vardctl rejects a time in the future.
        self.clock_errors = {}
        """Has the current error for each member's thread. The test's own clock is right."""
        self.wrong_periods = []
        """Each is a range of the times with which a wrong clock can be confused."""
        monkeypatch.setattr(clocks, "time_ns", self.time_ns)
        monkeypatch.setattr(clocks, "time", lambda: self.time_ns() / SECOND)
        read = AgingClock.read
        monkeypatch.setattr(
            AgingClock,
            "read",
            lambda clock, wall_ns, steady: read(clock, wall_ns, steady + self.offset_ns / SECOND),
        )
        count_as_elapsed(monkeypatch, lambda: self.offset_ns)
        monkeypatch.setattr(peer_clocks, "INTERVAL_SECONDS", 0.2)
        # With these, a few keys reach the limits that take thousands otherwise.
        monkeypatch.setattr(buffer, "BATCH_CHANGES", rng.choice((4, 16)))
        monkeypatch.setattr(event_history, "MAX_HISTORY_EVENTS", rng.choice((10, 1000)))
        monkeypatch.setattr(snapshotter, "RETAINED_LOG_BYTES", 20_000)
        self.resources = resources
        self.data_dir = data_dir
        self.limits = self.draw_limits()
        self.cluster = None
        if seed % SEEDS_PER_TEST == 0:
            self.cluster = resources.enter_context(Cluster(3, **self.settings))
            self.server = self.cluster[0]
        else:
            self.server = resources.enter_context(Server(data_dir=data_dir, **self.settings))
        self.keys = {2: {}, 3: {}}
        self.moments = []
        self.writes = 0
        self.last_v2_write_ns = clocks.time_ns()

    def time_ns(self):
        error_ns = self.clock_errors.get(threading.current_thread().name, 0)
        return time.time_ns() + self.offset_ns + error_ns

    @property
    def settings(self):
        return {"history_exclude": EXCLUDED, "snapshot_count": 40, **self.limits}

    def draw_limits(self):
        return {
            "history_bytes": self.rng.choice((8000, 20_000, 40_000, UNLIMITED, UNLIMITED)),
            "history_deleted_bytes": self.rng.choice((-1, -1, 5000)),
        }

    def read(self, api):
        """Returns the keys of an API and its revision, as the member has them."""
        if api == 3:
            with v3_client(self.server) as client:
                revision = client.put("clock", "")
                return {kv.name: kv.text for kv in client.range("/")}, revision
        with v2_client(self.server) as client:
            result = client.get("/", recursive=True, quorum=True)
        nodes = [result.node]
        for node in nodes:
            nodes.extend(node.nodes)
        return {node.key: node.value for node in nodes if not node.dir}, result.etcd_index

    def remember(self, api):
        keys, revision = self.read(api)
        assert keys == self.keys[api]
        self.offset_ns += SECOND
        is_unlimited = self.limits["history_bytes"] == UNLIMITED
        keeps_deleted = self.limits["history_bytes"] > 0 > self.limits["history_deleted_bytes"]
        now = clocks.time_ns()
        needed_from_ns = self.last_v2_write_ns if api == 2 else now
        self.moments.append(
            Moment(api, revision, now, keys, needed_from_ns, is_unlimited, keeps_deleted)
        )
        self.offset_ns += SECOND

    def update_moments(self, **changes):
        self.moments = [replace(moment, **changes) for moment in self.moments]

    def note_written(self, api, keys):
        for moment in self.moments:
            if moment.api == api:
                moment.overwritten |= set(keys)

    # The steps.

    def put(self, api, keys):
        with (v2_client if api == 2 else v3_client)(self.server) as client:
            for key in keys:
                self.writes += 1
                self.keys[api][key] = value = str(self.writes).ljust(self.rng.choice((5, 900)), "v")
                (client.set if api == 2 else client.put)(key, value)
        self.note_written(api, keys)
        if api == 2:
            self.last_v2_write_ns = clocks.time_ns()

    def fill(self, api):
        directory = self.rng.choice(DIRECTORIES)
        keys = [f"{directory}/{number}" for number in range(self.rng.choice((3, 25)))]
        self.put(api, [*keys, directory] if api == 3 and self.rng.random() < 0.3 else keys)

    def change(self, api):
        for _ in range(3):
            key = f"{self.rng.choice(DIRECTORIES)}/{self.rng.randrange(6)}"
            if key in self.keys[api] and self.rng.random() < 0.5:
                self.remove(api, Selection(key))
            else:
                self.put(api, [key])

    def churn(self, api):
        self.put(api, ["/churn"] * self.rng.choice((5, 30)))

    def delete(self, api):
        self.remember(api)
        self.remove(api, Selection(self.rng.choice(DIRECTORIES), "-r"))

    def accident(self, api):
        """Deletes a large directory, and then pushes a part of the history out."""
        self.put(api, [f"/app/{number}" for number in range(40)])
        self.remember(api)
        self.remove(api, Selection("/app", "-r"))
        self.put(api, ["/churn"] * self.rng.randrange(40))
        if api == 3:
            self.compact(api)

    def remove(self, api, selection):
        self.vardctl(f"rm --v{api} {selection.flag} {selection.key}")
        keys = self.keys[api]
        self.keys[api] = {key: keys[key] for key in keys if not selection.includes(key)}

    def compact(self, _api):
        with v3_client(self.server) as client:
            client.compact(client.put("clock", ""), physical=True)

    def wait(self, _api):
        self.offset_ns += self.rng.choice((2, 20, 31)) * DAY
        self.update_moments(has_deleted_keys=False)

    def set_clock_wrong(self, max_error_ns=40 * DAY):
        """Lets the clock of the member in use jump, and in a cluster perhaps another's too."""
        self.mark_time()
        error_ns = self.rng.choice([each for each in CLOCK_ERRORS_NS if abs(each) <= max_error_ns])
        wrong = [self.server, self.rng.choice([*self.cluster])] if self.cluster else [self.server]
        if wrong[-1] is not self.server:
            # Only the third clock reveals this error, and its member may just have been started.
            peers = self.server._replica.peer_clocks
            wait_until(lambda: len(peers.offsets(0)) == 2, "both other clocks have been read")
        self.clock_errors = {f"vard-http {server.name}": error_ns for server in wrong}
        now = clocks.time_ns()
        # A stored doubt is up to twice the error, around a time that is itself off by the error.
        reach_ns = abs(error_ns) * (3 if self.cluster else 1)
        self.wrong_periods.append(range(now - reach_ns, now + reach_ns + 600 * SECOND))

    def correct_clock(self):
        self.clock_errors = {}
        self.mark_time()

    def mark_time(self):
        """Makes changes with the right time. Only those can reveal a single member's error."""
        for api in () if self.cluster else (2, 3):
            self.put(api, [f"/time/{self.writes}"])

    def use_wrong_clock(self, api):
        self.set_clock_wrong()
        for step in self.rng.choices((self.change, self.delete, self.remember, self.compact), k=3):
            step(api)
        self.correct_clock()

    def purge(self, _api):
        if self.cluster is None:
            self.vardctl(f"history purge {self.rng.choice(DIRECTORIES)}/ --yes")
            self.update_moments(is_within_limits=False, has_deleted_keys=False)

    def restart(self, api):
        if self.cluster is not None:
            self.catch_up(api)
            return
        self.rng.choice((self.server.kill, self.server.stop))()
        self.server.close()
        if self.rng.random() < 0.3:
            self.limits = self.draw_limits()
            if self.rng.random() < 0.3 and self.moments:
                self.limits["history_bytes"] = 0
            self.update_moments(is_within_limits=False, has_deleted_keys=False)
            self.last_v2_write_ns = 0
        self.server = self.resources.enter_context(Server(data_dir=self.data_dir, **self.settings))

    def catch_up(self, api):
        """Lets a follower miss so much that it needs a snapshot, and then turns to it."""
        follower = self.rng.choice(self.cluster.followers)
        self.server = self.cluster.leader
        follower.kill()
        self.delete(api)
        self.put(api, ["/churn"] * 90)
        follower.start()
        self.server = follower

    def step(self):
        weights = {
            self.fill: 5,
            self.change: 3,
            self.churn: 3,
            self.delete: 4,
            self.remember: 2,
            self.compact: 3,
            self.restart: 1.5,
            self.wait: 0.5,
            self.use_wrong_clock: 0.5,
            self.purge: 0.1,
        }
        (step,) = self.rng.choices(list(weights), list(weights.values()))
        step(self.rng.choice((2, 3)))

    def vardctl(self, line):
        options = ["--endpoints", self.server.endpoint, "--timeout=60s", "--total-timeout=60s"]
        return run_with_environment([*options, *shlex.split(line)], {})


class StandbyWorld(World):
    """Changes the v3 keys of a member whose history is read from its standby."""

    def __init__(self, seed, monkeypatch, data_dir, resources):
        super().__init__(seed, monkeypatch, data_dir, resources)
        monkeypatch.setattr(session, "SAMPLE_SECONDS", 0.01)
        self.reached_ns = 0
        reach = Progress.reach

        def record(progress, revision):
            reach(progress, revision)
            self.reached_ns = progress.reached_ns

        monkeypatch.setattr(Progress, "reach", record)
        standby = Server(name="standby", standby_of=self.server.endpoint, **self.settings)
        self.standby = resources.enter_context(standby)
        await_status(self.standby, healthy=True)
        self.is_following = True

    def draw_limits(self):
        return {"history_bytes": UNLIMITED, "history_deleted_bytes": -1}

    def await_sample(self):
        now = clocks.time_ns()
        wait_until(lambda: not self.is_following or self.reached_ns > now)

    def read(self, api):
        found = super().read(api)
        self.await_sample()
        return found

    def remember(self, api):
        super().remember(api)
        self.moments[-1].is_after_lag = not self.is_following
        self.await_sample()

    def lag(self, api):
        """Stops or pauses the standby during good changes and a deletion."""
        self.change(api)
        self.await_sample()
        standby = self.standby
        stop, start = self.rng.choice(
            ((standby.stop, standby.start), (standby.pause, standby.resume))
        )
        stop()
        self.is_following = False
        self.rng.choice((self.fill, self.change))(api)
        self.delete(api)
        start()
        self.is_following = True
        await_equal(self.server, standby)
        self.await_sample()

    def step(self):
        self.rng.choice((self.fill, self.change, self.delete, self.remember, self.lag))(3)

    def vardctl(self, line):
        if line.startswith("undo"):
            line += f" --history-from {self.standby.endpoint}"
        return super().vardctl(line)


def draw_selection(rng, api):
    name = rng.choice(("/app", "/app", "/app/sub", "/apple", "/queue", "/"))
    if api == 2 or name == "/":
        return Selection(name)
    return rng.choice((Selection(f"{name}/"), Selection(name, "-r"), Selection(name, "--prefix")))


def differences(old, new, selection):
    keys = filter(selection.includes, old.keys() | new.keys())
    return {key: old.get(key) for key in keys if old.get(key) != new.get(key)}


def is_announced(key, stderr):
    """Returns whether a message covers a key that was left out. A long list of keys is cut."""
    prefixes = re.findall(r"(?m)^(\S+): left out, because its history", stderr)
    general = "may be missing|does not go back that far|purged, or is not kept|keeps no history"
    return key.startswith(tuple(prefixes)) or re.search(general, stderr) is not None


def choices_in(message):
    """Returns the revisions that a message offers in place of a time. None stands for more."""
    match = re.search(r"give one of the revisions (.*)", message)
    return [None if each == "..." else int(each) for each in match[1].split(", ")] if match else []


def as_time(moment):
    return datetime.fromtimestamp(moment.time_ns / SECOND, UTC).isoformat()


def check_question(world, moment, selection, result, tally):
    """Checks that an undo has changed nothing, and returns the offered revision that is right."""
    assert (result.status, world.read(moment.api)[0]) == (4, world.keys[moment.api])
    assert world.wrong_periods or moment.is_after_lag, (selection, result.err)
    is_doubtful = any(moment.time_ns in period for period in world.wrong_periods)
    tally["asked" if is_doubtful or moment.is_after_lag else "needless"] += 1
    choices = choices_in(result.err)
    assert choices[0] <= moment.revision
    return moment.revision if None in choices else max(filter(moment.revision.__ge__, choices))


def check_route(world, moment, selection, by_time, expected):
    """Returns whether the web UI's plan warns. In v3, the page selects a plain prefix."""
    when = {"at": moment.time_ns // 10**6, "now": clocks.time_ns() // 10**6}
    if not by_time:
        when = {"then": moment.revision}
    query = {"key": selection.key.encode(), "api": moment.api, "below": True, **when}
    body = msgspec.json.encode({**query, "undo": True, "partial": True})
    status, answer = send(world.server, "POST", "/ui/history", body, headers={"X-Vard-Ui": "1"})
    plan = msgspec.json.decode(answer)
    if status == 404 and choices_in(plan["message"]):
        assert world.wrong_periods
        return check_route(world, moment, selection, False, expected)
    if status != 200:
        assert (status, is_announced("", plan["message"])) == (404, True), plan
        return True

    def text(base64):
        return base64 and b64decode(base64).decode()

    writes = {text(write["key"]): text(write["value"]) for write in plan["writes"]}
    assert writes.items() <= expected.items()
    for key in expected.keys() - writes.keys():
        is_named = key in map(text, plan["expired"]) or key.startswith(
            (*map(text, plan["unknown"]),)
        )
        assert is_named or (plan["deletions_start"] and key not in world.keys[moment.api]), key
    return bool(plan["expired"] or plan["unknown"] or plan["deletions_start"])


def check_undo(world, moment, selection, tally, time_share=0.5):
    api = moment.api
    by_time = world.rng.random() < time_share
    # Once a single member has dropped v2's changes with the right time, nothing reveals an error.
    is_revealed = world.cluster or moment.is_within_limits or world.clock_errors
    if api == 2 and world.wrong_periods and not is_revealed:
        by_time = False
    selected = f"--v{api} {selection.flag} {selection.key}"
    arguments = f"{selected}@{as_time(moment) if by_time else moment.revision}"
    before = world.keys[api]
    expected = differences(moment.keys, before, selection)

    in_page = replace(selection, flag="--prefix") if api == 3 else selection
    in_plan = differences(moment.keys, before, in_page)
    route_warns = check_route(world, moment, in_page, by_time, in_plan)

    diff = world.vardctl(f"diff {arguments}")
    shown = set(re.findall(r"(?m)^(?:---|\+\+\+) (\S+)@", diff.out))
    assert shown <= expected.keys(), (arguments, diff.err)
    for key in () if choices_in(diff.err) else expected.keys() - shown:
        assert (diff.status, is_announced(key, diff.err)) == (4, True), (arguments, key, diff.err)

    result = world.vardctl(f"undo --yes {arguments}")
    if choices_in(result.err):
        arguments = f"{selected}@{check_question(world, moment, selection, result, tally)}"
        diff = world.vardctl(f"diff {arguments}")
        result = world.vardctl(f"undo --yes {arguments}")
    after, _ = world.read(api)
    written = differences(after, before, Selection("/"))
    assert written.items() <= expected.items(), (arguments, result.err)
    missing = expected.keys() - written.keys()
    for key in missing:
        assert (result.status, is_announced(key, result.err)) == (4, True), (arguments, key, result)
    assert {diff.status, result.status} <= {0, 4}
    world.keys[api] = after

    is_only_deleted = not any(map(in_page.includes, moment.overwritten))
    is_retained = clocks.time_ns() - moment.needed_from_ns < 29 * DAY
    # A time that may be much earlier needs a history that reaches that far.
    is_retained &= not (by_time and world.wrong_periods)
    is_promised = (moment.is_within_limits and is_retained) or (
        api == 3 and moment.has_deleted_keys and is_only_deleted and not by_time
    )
    if is_promised and not in_page.includes(EXCLUDED):
        assert (diff.status, result.status, route_warns) == (0, 0, False), (arguments, result.err)
        tally["promised"] += 1
    if missing:
        tally["incomplete"] += 1
    elif not selection.includes(EXCLUDED):
        tally["needless" if result.status else "complete"] += 1
    world.note_written(api, written)


@seeds
def test_an_undo_is_complete_or_says_what_may_be_missing(first_seed, tmp_path):
    tally = Counter()
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        print("seed", seed)
        with pytest.MonkeyPatch.context() as monkeypatch, ExitStack() as resources:
            world = World(seed, monkeypatch, tmp_path / str(seed), resources)
            for api in (2, 3):
                world.remember(api)
            rng = world.rng
            for accident_api in (None, None, 2, None, None, 3, None, 2, None, None):
                for _ in range(rng.randrange(1, 7)):
                    world.step()
                if accident_api:
                    world.accident(accident_api)
                    check_undo(world, world.moments[-1], Selection("/app", "-r"), tally)
                else:
                    moment = rng.choice(world.moments[-rng.choice((2, 6, 100)) :])
                    check_undo(world, moment, draw_selection(rng, moment.api), tally)
            for api in (2, 3):
                undo_with_wrong_clock(world, api, tally)
    check_tally(tally)


def undo_with_wrong_clock(world, api, tally):
    """Undoes an accident by time, while the clock is still wrong or after its correction."""
    rng = world.rng
    steps = [
        lambda: world.put(api, ["/app/good"]),
        lambda: world.remember(api),
        lambda: world.put(api, ["/app/good", "/app/bad"]),
        lambda: world.churn(api),
    ]
    steps.insert(rng.choice((0, 2, 3)), world.set_clock_wrong)
    for step in steps:
        step()
    if rng.random() < 0.5:
        world.correct_clock()
    check_undo(world, world.moments[-1], Selection("/app", "-r"), tally, time_share=1)
    world.correct_clock()


@seeds
def test_a_wrong_clock_that_left_no_disorder_misleads_no_undo(first_seed, tmp_path):
    """A leader or a follower is wrong between two quiet periods, and then right again or down."""
    tally = Counter()
    with pytest.MonkeyPatch.context() as monkeypatch, ExitStack() as resources:
        world = World(first_seed - first_seed % SEEDS_PER_TEST, monkeypatch, tmp_path, resources)
        rng = world.rng
        for api in rng.sample((2, 2, 3, 3), 4):
            world.offset_ns += 2 * DAY
            wrong = world.server = rng.choice((world.cluster.leader, world.cluster.followers[0]))
            world.set_clock_wrong(max_error_ns=DAY)
            world.put(api, ["/app/good"])
            world.remember(api)
            world.put(api, ["/app/good", "/app/bad"])
            world.churn(api)
            if is_down := rng.random() < 0.5:
                wrong.stop()
            world.correct_clock()
            world.offset_ns += 2 * DAY
            world.server = rng.choice([each for each in world.cluster if each is not wrong])
            check_undo(world, world.moments[-1], Selection("/app", "-r"), tally, time_share=1)
            if is_down:
                wrong.start()
    assert tally["asked"]


@pytest.mark.ci
def test_a_start_with_a_wrong_clock_misleads_no_undo(tmp_path):
    """A member publishes its name before it has compared its clock, so that time has no doubt."""
    with pytest.MonkeyPatch.context() as monkeypatch, ExitStack() as resources:
        world = World(0, monkeypatch, tmp_path, resources)
        world.offset_ns += 2 * DAY
        wrong = world.server = world.cluster.followers[0]
        world.clock_errors = {f"vard-http {wrong.name}": -DAY}
        world.wrong_periods.append(range(clocks.time_ns() - DAY, clocks.time_ns() + DAY))
        world.put(2, ["/app/good"])
        world.remember(2)
        world.put(2, ["/app/good", "/app/bad"])
        wrong.stop()
        wrong.start()
        world.correct_clock()
        world.offset_ns += 2 * DAY
        wrong.stop()
        world.server = world.cluster.leader
        peers = world.server._replica.peer_clocks
        wait_until(lambda: len(peers.offsets(0)) == 1, "the wrong clock is forgotten")
        check_undo(world, world.moments[-1], Selection("/app", "-r"), Counter(), time_share=1)


@seeds
def test_an_undo_from_a_standby_that_lags_never_guesses(first_seed, tmp_path):
    tally = Counter()
    with pytest.MonkeyPatch.context() as monkeypatch, ExitStack() as resources:
        world = StandbyWorld(first_seed + 1, monkeypatch, tmp_path, resources)
        rng = world.rng
        for _ in range(4):
            world.lag(3)
            check_undo(world, world.moments[-1], Selection("/"), tally, time_share=1)
            for _ in range(3):
                world.step()
            world.delete(3)
            for moment in (world.moments[-1], rng.choice(world.moments)):
                check_undo(world, moment, draw_selection(rng, 3), tally, time_share=1)
    assert tally["asked"]
    check_tally(tally)


def check_tally(tally):
    print(dict(tally))
    assert tally["needless"] <= MAX_NEEDLESS_SHARE * (tally["needless"] + tally["complete"]), tally
