"""Runs `backup`, `restore` and `inspect` with the options and the slips of an operator."""

import asyncio
import json
import shutil

import click

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path, output_of, run_command
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.scenarios.locations import data_in, until_age
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.scenarios.timelines import Recording
from tests.simulated.simulator.members.script import suite
from tests.simulated.simulator.system import age
from tests.simulated.simulator.system.disk import flip_a_bit, read_image, write_image
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.encryption import MAGIC, Recipients
from vard_http._backup.locations.saving import save_backup, save_etcd_snapshot
from vard_http._backup.locations.times import format_time
from vard_http._backup.recovery.opened import open_backup
from vard_http._backup.recovery.target import Target
from vard_http._backup.stopped_member import read_member
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._storage import StorageError

_BUMP = 1000
_TWO_HOURS_NS = 7200 * 10**9


def _require_refusal(command, *arguments):
    try:
        status = run_command(command, *arguments)
    except TransferError, StorageError, OSError, click.UsageError:
        return
    require(status, "restores_are_exact", f"{command} has accepted {arguments}")


def _restore(world, *source):
    """Returns the content of the directory that the command creates."""
    directory = new_path(world).with_name("restored")
    run_command("restore", "--bump-revision=0", *source, "--data-dir", directory)
    return read_member(directory)


def _require_data(content, data):
    require(data_in(content) == data, "restores_are_exact", (data_in(content), data))


async def _begin(cluster, **flags):
    recording = Recording(cluster)
    recording.host.boot(**flags)
    await recording.host.serves()
    if flags:
        await until_age(recording.host)
    for api in (3, 2, 3, 3, 2):
        await recording.write(api)
        await asyncio.sleep(0.1)
    return recording


async def _etcd_snapshot(world, host):
    async with world.api.stream(host, "Maintenance/Snapshot", admin.SnapshotResponse) as call:
        await call.send(admin.SnapshotRequest(), last=True)
        return b"".join([each.blob async for each in call])


async def _saves_files(cluster, locations, rng):
    """A file is complete, encrypted on request and restorable, or it does not exist."""
    world = cluster.world
    recording = await _begin(cluster)
    host = recording.host
    archive = await world.api.request(host, "GET", "/vard/backup")
    snapshot = await _etcd_snapshot(world, host)
    host.stop()
    image = host.image
    identity = ("--identity", world.bucket.identity_file)
    for location in locations.most_kinds():
        keys = [age.RECIPIENT] * location.is_encrypted
        options = [f"--recipient={key}" for key in keys]
        run_command("backup", "--data-dir", host.directory, location.address, *options)
        location.require(recording.data)
        if location.is_bucket:
            _check_object_names(location, host, options)
        for save, content, name in (
            (save_backup, archive, "online.backup"),
            (save_etcd_snapshot, snapshot, "etcd.db"),
        ):
            address = f"{location.address}/{name}"
            _check_incomplete(location, save, address, Recipients(keys), content, rng)
            save(address, Recipients(keys), _in_parts(content, rng))
            _check_file(world, location, address, recording.data, rng)
            if rng.random() < 0.5:
                _require_data(_restore(world, address, *identity), recording.data)
        encrypted = {path.read_bytes().startswith(MAGIC) for path in location.paths}
        require(encrypted == {location.is_encrypted}, "backups_are_encrypted", location.paths)
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.
    require(host.image == image, "intact_data_is_kept", "a backup has changed the directory")


def _check_object_names(location, host, options):
    """An object without a suffix would hide the newer backups in a location of that name."""
    for name in ("named.backup", "nested"):
        run_command("backup", "--data-dir", host.directory, f"{location.address}/{name}", *options)
    named, nested = location.directory / "named.backup", location.directory / "nested"
    require(named.is_file() and nested.is_dir(), "good_backups_restore", location.paths)
    shutil.rmtree(nested)
    named.rename(nested)
    _require_refusal("inspect", f"{location.address}/nested")
    nested.unlink()


def _in_parts(content, rng):
    size = rng.randrange(len(content) // 20, len(content))
    return [content[start : start + size] for start in range(0, len(content), size)]


def _check_incomplete(location, save, address, recipients, content, rng):
    paths = location.paths
    for broken in (content[: -rng.choice((1, 40))], content[:-1] + flip_a_bit(content[-1:], rng)):
        try:
            save(address, recipients, _in_parts(broken, rng))
        except TransferError:
            require(location.paths == paths, "damage_is_noticed", f"{address} is left")
        else:
            require(False, "damage_is_noticed", f"{address} is saved")


def _check_file(world, location, address, data, rng):
    identity = ("--identity", world.bucket.identity_file)
    status, output = output_of("inspect", address, "--json", *identity)
    report = json.loads(output)
    keys = sum(number % 2 == 0 for number in data)
    expected = {"revision": keys + 1, "keys": keys, "v2_keys": len(data) - keys, "verified": True}
    expected["encrypted"] = location.is_encrypted
    require(not status and expected.items() <= report.items(), "good_backups_restore", report)
    if location.is_encrypted:
        status, output = output_of("inspect", address)
        require(not status and "only names" in output, "good_backups_restore", output)
    path = location.directory / address.rpartition("/")[2]
    content = path.read_bytes()
    path.write_bytes(rng.choice((content[:-1] + flip_a_bit(content[-1:], rng), content + b"x")))
    status, output = output_of("inspect", address, *identity)
    require(status and "verified    no" in output, "damage_is_noticed", output)
    _require_refusal("restore", address, *identity, "--data-dir", new_path(world))
    path.write_bytes(content)


async def _selects_states(cluster, locations, rng):
    world = cluster.world
    location = locations.new(is_bucket=rng.random() < 0.5)
    flags = {"backup_continuous": True, "backup_interval": "1h", **location.flags}
    recording = await _begin(cluster, **flags)
    host = recording.host
    file = new_path(world)
    file.write_bytes(await world.api.request(host, "GET", "/vard/backup"))
    await asyncio.sleep(3)
    await host.shut_down()
    _, _, second, third, *_ = recording.states
    moment = third.sent_ns - 1000
    age_ms = (recording.now_ns - moment) // 1_000_000 + 1
    for options in (
        ("--to-revision", second.revision),
        ("--to-time", format_time(moment)),
        ("--to-time", format_time(moment + _TWO_HOURS_NS).replace("Z", "+02:00")),
        ("--to-time", f"{age_ms}ms"),
    ):
        _require_data(_restore(world, location.address, *options), second.data)
    with open_backup(location.address, (), "", Target(3), id) as opened:
        keys = {kv.key for kv in opened.v3_keys(b"\0", b"\0")}
    expected = {b"ledger/%d" % number for number in third.data if number % 2 == 0}
    require((opened.revision, keys) == (3, expected), "restores_are_exact", keys)
    segment = f"{location.address}/{location.paths[-1].name}"
    target = new_path(world)
    for slip in (
        (file, "--to-revision", 2),
        (file, "--to-time", format_time(moment)),
        (file, "--cluster", "abc"),
        (file, "--bump-revision", _BUMP, "--mark-compacted=false"),
        (file, "--bump-revision", 0, "--mark-compacted"),
        (file, "--bump-revision", 1 << 63, "--mark-compacted"),
        (location.address, "--to-revision", 2, "--to-time", format_time(moment)),
        (location.address, "--to-revision", 5),
        (location.address, "--cluster", "abc"),
        (segment,),
    ):
        _require_refusal("restore", *slip, "--data-dir", target)
        require(not target.exists(), "restores_are_exact", f"{slip} has left a directory")
    _check_segment(location, segment)
    _check_occupied(world, host, file)
    await _check_bump(cluster, recording, file)


def _check_segment(location, address):
    require(not run_command("inspect", address), "good_backups_restore", address)
    path = location.paths[-1]
    path.write_bytes(path.read_bytes()[:-1])
    _require_refusal("inspect", address)


def _check_occupied(world, host, file):
    """Nothing is overwritten, but a new volume counts as empty."""
    image = host.image
    _require_refusal("restore", file, "--data-dir", host.directory)
    _require_refusal("restore", file, "--data-dir", file)
    _require_refusal("salvage", file, "--data-dir", host.directory)
    _require_refusal("salvage", host.directory / "new", "--data-dir", host.directory)
    require(host.image == image, "intact_data_is_kept", "a command has changed the directory")
    volume = new_path(world).parent
    of_killed_restore = {".vard-http.1.partial": b"", ".vard-http.1.d.partial/vard.db": b""}
    write_image(volume, {"lost+found/kept": b"", **of_killed_restore})
    run_command("restore", "--bump-revision=0", file, "--data-dir", volume)
    names = sorted(map(str, read_image(volume)))
    require(names == ["LOCK", "lost+found/kept", "vard.db"], "restores_are_exact", names)


async def _check_bump(cluster, recording, file):
    host = recording.host
    cluster.restore(host, file, "--bump-revision", _BUMP, "--mark-compacted")
    host.boot(backup_dir=None, backup_interval=None, backup_continuous=None)
    await host.serves()
    await cluster.serves(recording.data | await cluster.write(host))
    revision = (await cluster.call("KV/Range", pb.RangeRequest(b"k"))).header.revision
    expected = recording.states[-1].revision + _BUMP + 1
    require(revision == expected, "revisions_are_not_reused", (revision, expected))


async def _never_mixes_restores(cluster, locations, rng):
    """Members with different data must get different cluster IDs, whatever their options."""
    world = cluster.world
    location = locations.new()
    flags = {"backup_continuous": True, "backup_interval": "1h", **location.flags}
    recording = await _begin(cluster, **flags)
    files = [new_path(world), new_path(world)]
    for file in files:
        await recording.write(rng.choice((2, 3)))
        file.write_bytes(await world.api.request(recording.host, "GET", "/vard/backup"))
    original = recording.host.replica.cluster_id
    await recording.host.shut_down()
    members = ("--initial-cluster", Cluster(world, 2).initial_cluster)
    token = ("--initial-cluster-token", "etcd-cluster")
    sources = [
        (files[0],),
        (files[1],),
        (files[1], "--bump-revision", _BUMP, "--mark-compacted"),
        (files[0], *token),
        (files[1], *token),
        (location.address, "--to-revision", 2),
        (location.address, "--to-revision", 3),
    ]
    ids = [_restore(world, *each, *members, "--name=c1").cluster_id for each in sources]
    require(len({original, *ids}) == len(ids) + 1, "histories_never_mix", ids)
    other = _restore(world, *sources[-1], *members, "--name=c2").cluster_id
    require(other == ids[-1], "good_backups_restore", "two members get different clusters")


CASES = suite(
    "backup_commands", BackupScenario, (_saves_files, _selects_states, _never_mixes_restores)
)
