"""Damages and clutters a location at random, and compares status, inspect and restore with a model.

BACKUP_SEEDS=0:100 runs more of them.
"""

import contextlib
import copy
import errno
import io
import json
import os
import random
import shutil
import tempfile
import threading
from pathlib import Path

import pytest

from tests.harness.servers.backups import metric, new_key, put, ship, state_in
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until
from vard_http._backup.continuous.audit import Audit
from vard_http._backup.continuous.shipper import Shipper
from vard_http._backup.locations.times import format_time
from vard_http._cli.main import main
from vard_http.client import Client

SEEDS = range(*map(int, os.environ.get("BACKUP_SEEDS", "0:3").split(":")))
STEPS = 14
HOUR_NS = 3600 * 10**9


class Store:
    """Can reject uploads, so that damage stays until it has been looked at, and counts audits."""

    def __init__(self, monkeypatch):
        self._lock = threading.Lock()
        self._is_frozen = False
        self._audits = 0
        store = Shipper._store
        audit = Audit.run

        def guarded(*arguments):
            with self._lock:
                if self._is_frozen:
                    raise OSError(errno.EROFS, "frozen")
                return store(*arguments)

        async def counted(*arguments, **options):
            result = await audit(*arguments, **options)
            self._audits += 1
            return result

        monkeypatch.setattr(Shipper, "_store", guarded)
        monkeypatch.setattr(Audit, "run", counted)

    @contextlib.contextmanager
    def frozen(self):
        with self._lock:
            self._is_frozen = True
        yield
        self._is_frozen = False

    def await_audit(self):
        """The first to end may have begun earlier."""
        wanted = self._audits + 2
        wait_until(lambda: self._audits >= wanted)


class Scenario:
    def __init__(self, rng, server, member, store, clock, directory):
        self.rng = rng
        self.server = server
        self.member = member
        self.store = store
        self.clock = clock
        self.directory = directory
        self.location = directory / "location"
        self.source = [str(self.location), f"--identity={directory / 'key'}"]
        self.state = {"revision": 1, "keys": {}, "leases": set(), "users": set(), "v2": {}}
        self.states = [copy.deepcopy(self.state)]
        self.by_time = {}
        self.happened = set()
        self.images = []
        ship(server, "")
        (report,) = self.inspect()
        self.timeline = report["timeline"]
        self.history = report["history"]

    def write(self):
        key = self.rng.choice("abc")
        value = str(len(self.states))
        if self.rng.random() < 0.5:
            put(self.server, key, value)
            self.state["revision"] += 1
            self.state["keys"][key] = (value, self.state["revision"], 0)
        else:
            with Client([self.server.endpoint]) as client:
                client.set(key, value)
            self.state["v2"][key] = value
        self.states.append(copy.deepcopy(self.state))
        ship(self.server, "")

    def note_time(self):
        """The writes around it show the backup which clock the time is from."""
        self.write()
        self.by_time[format_time(self.clock.now())] = self.states[-1]
        self.write()

    def jump(self):
        self.clock.offset_ns = self.rng.choice([0, self.rng.randrange(-3 * HOUR_NS, HOUR_NS)])
        self.write()

    def manual_backup(self):
        run("backup", "--endpoint", self.server.endpoint, self.location)

    def offline_backup(self):
        """The file is new, but the image that it is made from may be old."""
        self._take_image()
        run("backup", "--data-dir", self.rng.choice(self.images), self.location)

    def drill(self):
        name = f"drill{len(self.images)}"
        self._take_image()
        if is_forced := self.rng.random() < 0.7:
            shutil.copytree(self.images[-1], self.directory / name)
        files = set(self.location.glob("[!.]*"))
        with self.member(
            name, force_new_cluster=is_forced, backup_keep=1, backup_interval="50ms"
        ) as other:
            ship(other, "xy")
            run("backup", "--endpoint", other.endpoint, self.location)
        assert files < set(self.location.iterdir())

    def _take_image(self):
        self.store.await_audit()
        self.rng.choice([self.server.stop, self.server.kill])()
        image = self.directory / f"image{len(self.images)}"
        self.images.append(shutil.copytree(self.server.data_dir, image))
        self.server.start()
        self.write()
        self.store.await_audit()

    def clutter(self):
        file = self.rng.choice(sorted(self.location.glob(f"{self.timeline}-*")))
        shutil.copy(
            file, self.location / self.rng.choice([f"copy of {file.name}", "old", "x.backup"])
        )
        (self.location / "README").write_text("text")

    def damage(self):
        with self.store.frozen():
            pattern = self.rng.choice(["[!.]*", f"{self.timeline}-*", f"{self.timeline}-full*"])
            files = sorted(self.location.glob(pattern))
            file = self.rng.choice([files[-1], self.rng.choice(files)])
            data = file.read_bytes() or b"x"
            at = self.rng.randrange(len(data))
            flipped = data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
            content = self.rng.choice([None, b"", data[:at], flipped])
            if content is None:
                file.unlink()
                self.happened.add("removal")
            else:
                file.write_bytes(content)
            self.store.await_audit()
            is_green = metric(self.server.endpoint, "age_seconds") == 0
            state, output = self.restore("--cluster", self.timeline)
            if is_green:
                assert state == self.state, output
            elif content is not None:  # Only the status can know of a last file that is gone.
                assert state in (None, self.state), output
            self.check_inspect()
        ship(self.server, "")

    def check(self):
        ship(self.server, "")
        with self.store.frozen():
            self.expect(self.state, ["--cluster", self.timeline])
            self.expect(self.state, ["--cluster", self.history], "damage", "clutter", "jump")
            self.expect(self.state, [], "damage", "clutter", "jump", "drill")
            # Removed files may have been the only sign of a jump.
            if self.by_time and not {"jump", "removal"} <= self.happened:
                moment, state = self.rng.choice(list(self.by_time.items()))
                self.expect(
                    state, ["--cluster", self.history, "--to-time", moment], "damage", "jump"
                )

    def check_inspect(self):
        for report in self.inspect():
            assert (
                report["verified"]
                or self.happened & {"damage", "clutter"}
                or ("jump" in self.happened and report["kind"] == "backups")
            )
            if report["history"] != self.history or not report["restorable"]:
                continue
            span = self.rng.choice(report["restorable"])
            for end in ("from", "to"):
                state, output = self.restore(
                    "--cluster", self.history, "--to-time", span[f"{end}_time"]
                )
                assert state in self.states, output
                assert state["revision"] == span[f"{end}_revision"]

    def expect(self, expected, options, *excuses):
        """A restore may fail after one of the steps in `excuses`, but never gives another state."""
        state, output = self.restore(*options)
        assert state == expected or (state is None and self.happened.intersection(excuses)), output

    def restore(self, *options):
        with (
            tempfile.TemporaryDirectory() as data,
            contextlib.redirect_stderr(io.StringIO()) as err,
        ):
            status = main(
                ["restore", "--bump-revision=0", *self.source, *options, "--data-dir", data]
            )
            return None if status else state_in(Path(data)), err.getvalue()

    def inspect(self):
        with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())) as output:
            status = main(["inspect", "--json", *self.source])
        printed = output.buffer.getvalue()
        reports = json.loads(printed)["backups"] if printed else []
        assert status == (not reports or any(report["problems"] for report in reports))
        return reports


@pytest.mark.parametrize("seed", SEEDS)
def test_the_status_inspect_and_restore_agree(seed, member, clock, tmp_path, monkeypatch):
    rng = random.Random(seed)
    recipients = [new_key(tmp_path / "key")] * (seed % 2)
    # Each seed leaves some steps out, so that they cannot excuse a failure.
    optional = ["jump", "manual_backup", "offline_backup", "drill", "clutter", "damage", "damage"]
    steps = ["write", "note_time", *rng.sample(optional, 4)]
    store = Store(monkeypatch)
    interval = rng.choice(["1h", "500ms"])
    with member(backup_recipient=recipients, backup_interval=interval, backup_keep=1000) as server:
        scenario = Scenario(rng, server, member, store, clock, tmp_path)
        for step in rng.choices(steps, k=STEPS):
            print(step)
            scenario.happened.add(step)
            getattr(scenario, step)()
            scenario.check()
    scenario.check_inspect()
