"""The backup locations of the scripts, their faults, and what can be restored from them."""

import asyncio
import errno
import json
import os
import shlex
from contextlib import contextmanager
from itertools import count, product
from types import SimpleNamespace
from unittest import mock

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import output_of
from tests.simulated.simulator.members.scenarios import s3
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.system import age, threads
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.disk import flip_a_bit, read_image, write_image
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.address import open_location
from vard_http._backup.locations.encryption import MAGIC
from vard_http._backup.locations.times import parse_time
from vard_http._backup.locations.transfer import Destination, Source
from vard_http._backup.recovery.restore import read_location
from vard_http._backup.recovery.target import Target
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.appliers import chunk_kind
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3

AUDIT_SECONDS = 1


class Locations:
    def __init__(self, world, rng):
        self.world = world
        self.rng = rng
        self.s3 = s3.install(world.patch, world.root, rng, lambda: world.seconds)
        self._numbers = count()
        age.install(world.patch)
        if rng.random() < 0.3:  # As on NFS.
            world.patch.setattr("vard_http._util.system.open_unnamed", lambda directory: None)
        for name, value in {
            "_backup.continuous.shipper.AUDIT_INTERVAL_SECONDS": AUDIT_SECONDS,
            "_backup.continuous.service.FORK_NOTICE_SECONDS": 0,
            "_backup.continuous.segment._CHUNK_BYTES": 200,
            "_backup.locations.transfer.BLOCK_BYTES": 500,
            "_backup.continuous.service.POLL_SECONDS": 0.3,
            "_rejoin.supervisor.CHECK_INTERVAL_SECONDS": 10,
            "_server.backups.CHECK_INTERVAL_SECONDS": AUDIT_SECONDS,
        }.items():
            world.patch.setattr(f"vard_http.{name}", value)

    def new(self, *, is_bucket=False, is_encrypted=False):
        name = f"{self.world.seconds:.0f}-{next(self._numbers)}"
        return Location(self, self.world.root / name, is_bucket, is_encrypted)

    def any(self):
        return self.new(is_bucket=self.rng.random() < 0.5, is_encrypted=self.rng.random() < 0.3)

    def most_kinds(self):
        """Leaves out either the encrypted directory or the encrypted bucket."""
        locations = [
            self.new(is_bucket=is_bucket, is_encrypted=is_encrypted)
            for is_bucket, is_encrypted in product((False, True), repeat=2)
        ]
        locations.remove(self.rng.choice([each for each in locations if each.is_encrypted]))
        return locations


class Location:
    def __init__(self, locations, directory, is_bucket, is_encrypted):
        self.directory = directory
        self.is_bucket = is_bucket
        self.is_encrypted = is_encrypted
        self.address = f"s3://{s3.BUCKET}/{directory.name}" if is_bucket else str(directory)
        self._locations = locations
        self._world = locations.world
        directory.mkdir()

    @property
    def flags(self):
        recipient = age.RECIPIENT if self.is_encrypted else None
        return {"backup_dir": self.address, "backup_recipient": recipient}

    @property
    def paths(self):
        return sorted(self.directory.glob("[!.]*"))

    def copy(self):
        copy = self._locations.new(is_bucket=self.is_bucket, is_encrypted=self.is_encrypted)
        write_image(copy.directory, read_image(self.directory))
        return copy

    def read(self, revision=None, time_ns=None, cluster=""):
        """Raises TransferError."""
        source = Source(open_location(self.address), self._world.bucket.identities)
        return read_location(
            source, Target(revision, time_ns), cluster, self._world.root / "restored"
        )

    def restore(self, **target):
        """Returns the data, or the error."""
        try:
            return data_in(self.read(**target))
        except TransferError as error:
            return error

    def require(self, data, **target):
        found = self.restore(**target)
        require(found == data, "restores_are_exact", f"{target}: {found}, not {data}")

    def require_refusal(self, **target):
        found = self.restore(**target)
        require(isinstance(found, TransferError), "restores_are_exact", f"{target}: {found}")
        return found

    def follow_advice(self, error):
        """Returns what the options at the end of a refusal restore."""
        words = shlex.split(str(error).rpartition(" give ")[2])
        options = dict(zip(words[::2], words[1::2], strict=True))
        if "--to-time" in options:
            target = {"time_ns": parse_time(options["--to-time"])}
        else:
            target = {"revision": int(options["--to-revision"])}
        return self.restore(cluster=options["--cluster"], **target)

    def inspect(self, *options):
        """Returns the reports, after checking that the exit status agrees with them."""
        identity = ("--identity", self._world.bucket.identity_file)
        status, output = output_of("inspect", self.address, "--json", *identity, *options)
        reports = json.loads(output)["backups"]
        has_problems = any(report["problems"] for report in reports)
        require(bool(status) == has_problems, "damage_is_noticed", (status, reports))
        return reports

    def check_encryption(self):
        plain = [path.name for path in self.paths if not path.read_bytes().startswith(MAGIC)]
        require(not (self.is_encrypted and plain), "backups_are_encrypted", plain)


def data_in(content):
    applier = V3Applier(MemoryRows())
    machine = ServerMachine((applier,))
    machine.restore(each for each in content.chunks() if (chunk_kind(each) or KIND_V3) == KIND_V3)
    items = applier.store.revisions.live_in_range(b"ledger/", b"ledger0")
    names = [item.key.removeprefix(b"ledger/") for item in items]
    names += getattr(machine.store.peek(b"/1/ledger"), "children", ())
    return frozenset(map(int, names))


async def backup_age(host):
    return (await _backup_sample(host, "age_seconds")).value


async def foreign_files(host):
    return (await _backup_sample(host, "foreign_files")).value


async def _backup_sample(host, name):
    """Asks only the source of this metric, because all of /metrics takes as long as a start."""
    sources = host.member.service.metric_sources
    (source,) = (each for each in sources if "Backup" in getattr(each, "__qualname__", ""))
    result = asyncio.get_running_loop().create_future()

    def read():
        families = {family.name: family for family in source()}
        result.set_result(families[f"vard_backup_{name}"].samples[0])

    host.process.call_soon(read)
    return await result


async def until_age(host, at_most=0):
    """Waits until the member reports that its backup is at most this many seconds old."""
    seconds = None

    async def is_recent():
        nonlocal seconds
        seconds = await backup_age(host)
        return seconds <= at_most

    await until(is_recent, describe=lambda: f"the backup's age is {seconds}", poll_seconds=0.3)


@contextmanager
def failing_uploads(*, take_effect=False):
    store = Destination.store

    def fail(*arguments):
        if take_effect:
            store(*arguments)
        raise OSError(errno.EIO, "the upload has failed")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Destination, "store", fail)
        yield


@contextmanager
def slow_uploads(seconds):
    """Yields a list of the names of those that have begun."""
    store = Destination.store
    begun = []

    def store_slowly(destination, name, parts):
        begun.append(name)
        threads.sleep(seconds * SECOND)
        return store(destination, name, parts)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Destination, "store", store_slowly)
        yield begun


@contextmanager
def nearly_full_disk():
    """Only the backups see this, so that clients can go on writing."""
    room = "vard_http._backup.scheduled.room"
    disk = SimpleNamespace(disk_usage=lambda _: SimpleNamespace(free=1000))
    with (
        mock.patch(f"{room}.min_free_disk_bytes", return_value=1 << 60),
        mock.patch(f"{room}.shutil", disk),
    ):
        yield


@contextmanager
def late_listings(locations, seconds):
    with mock.patch.object(locations.s3, "listing_delay_seconds", seconds):
        yield


@contextmanager
def spoiled_uploads(locations, cause, suffix=""):
    """The bucket spoils each new file with that suffix at once. Yields the new full backups."""
    fulls = []
    spoil = {
        "GLACIER": lambda path: locations.s3.archived.add(path.name),
        "does not list": lambda path: path.unlink(),
        "damaged": lambda path: os.truncate(path, 10),
    }[cause]

    def on_upload(path):
        if path.suffix == ".backup":
            fulls.append(path)
        if path.name.endswith(suffix):
            spoil(path)

    with mock.patch.object(locations.s3, "on_upload", on_upload):
        yield fulls


async def require_few_repetitions(host, fulls, cause, write):
    """The pauses double from two seconds, so a minute has room for five repetitions."""
    reasons = set()
    for _ in range(12):
        await write()
        await asyncio.sleep(5)
        reasons.update((await _backup_sample(host, "failing")).labels.values())
    require(0 < len(fulls) <= 6, "backups_are_kept", f"{cause}: {len(fulls)} full backups")
    require(any(cause in each for each in reasons), "damage_is_noticed", f"{cause}: {reasons}")


async def require_no_failures(host):
    failures = (await _backup_sample(host, "failures")).value
    require(not failures, "backups_are_complete", host.events)


def delete(path, rng):
    path.unlink()


def change(path, rng):
    """Keeps the size. In a directory, the file's time shows it."""
    path.write_bytes(flip_a_bit(path.read_bytes(), rng))
    os.utime(path, (0, 0))


def truncate(path, rng):
    os.truncate(path, rng.choice((0, rng.randrange(path.stat().st_size))))
