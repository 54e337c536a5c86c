"""Restores copies on a spare machine, and checks that they have what was promised."""

import math
import re
import shutil

from tests.simulation.durability import require
from tests.simulation.members import copies
from tests.simulation.members.api import Failed
from tests.simulation.members.clients.driver import rarely
from tests.simulation.members.clients.v3 import read_everything
from tests.simulation.members.commands import save
from tests.simulation.members.oracle.steps import Interval
from tests.simulation.members.oracle.stores import summarize_state
from tests.simulation.members.site import Site
from tests.simulation.system.clock import SECOND
from tests.simulation.system.disk import flip_a_bit
from tests.unit.statemachine.mvcc.rows import MemoryRows
from vard_http.backup.errors import TransferError
from vard_http.backup.history_tag import tag_of
from vard_http.backup.places.encryption import Identities
from vard_http.backup.places.local import LocalDirectory
from vard_http.backup.places.times import format_time
from vard_http.backup.places.transfer import Source
from vard_http.backup.recovery.inspection import inspect_place
from vard_http.backup.recovery.restore import read_place
from vard_http.backup.recovery.target import Target
from vard_http.statemachine import ServerMachine
from vard_http.statemachine.appliers import chunk_kind
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.log.commands import KIND_V3

CLOCK_ERROR_SECONDS = 0.1
"""Beside the skew. The clocks of a write's members are read at different moments."""


@rarely
async def copy_drill(world, host, rng):
    content = await check_copy(world, host, rng.choice(copies.ALL), rng)
    if rng.random() < 0.3:
        bump = rng.choice(((), copies.bump_arguments(world, content)))
        revision = content.revision + (copies.BUMP if bump else 0)
        await _start_from(world, "127.0.4", revision, save(world, content), *bump)


async def check_copy(world, host, make, rng):
    intervals = [Interval(order, host) for order in world.orders]
    content = await make(world, host, rng)
    steps = _check_content(world, content)
    if make is copies.etcd_snapshot:
        _require_all(steps, [None, intervals[1].own])
    elif make in copies.COMPLETE:
        _require_all(
            steps, [each.first if make is copies.online_backup else each.own for each in intervals]
        )
    return content


@rarely
async def restore_drill(world, host, rng):
    """Relies on the age of the backup, as the member reports it."""
    replica = host.replica
    branch = host.branch
    asked_at = world.system.scheduler.now
    await world.ledger.check(host)  # A member that is cut off does not know of the latest writes.
    metrics = await world.api.request(host, "GET", "/metrics")
    age = re.search(rb"(?m)^vard_backup_age_seconds (.*)", metrics)
    if age is None or math.isinf(float(age[1])) or host.replica is not replica:
        return
    if world.site.reverts:
        return  # The operator would have to choose between two timelines of one history.
    history = f"{replica.cluster_id:x}-{tag_of(replica.history_guard.claim().history):x}"
    choice = history if world.operator.has_forked else ""
    try:
        content = _read_newest(world, choice)
    except TransferError as error:
        is_ambiguous = "unless a clock has jumped" in str(error)
        has_cause = world.has_clock_jumps or world.choices.skew
        require(is_ambiguous and has_cause, "good_backups_restore", error)
        return
    world.system.trace(host.name, f"reports a backup of age {float(age[1])}")
    promised_at = asked_at - float(age[1]) * SECOND - _clock_error(world)
    promised = [order.latest_at(branch, promised_at) for order in world.orders]
    _, restored = steps = _check_content(world, content)
    # The age is 0 again if changes cancel out, such as an alarm and its end. Logins do not count.
    later = world.v3.latest(branch).since(promised[1] or restored)
    if any(_as_the_age_sees(step) == _as_the_age_sees(restored) for step in later):
        promised[1] = None
    _require_all(steps, promised)
    rng.choice((_restore_revision, _restore_time, _restore_damaged))(world, choice, branch, rng)
    if rng.random() < 0.15:
        await _start_from(world, "127.0.3", content.revision, save(world, content))
    world.count("backup restored")


async def check_final_backup(world):
    """Raises Failed until a continuous backup has caught up."""
    choices = world.choices
    if world.has_clock_jumps or not choices.continuous:
        return
    host = world.site.any_host()
    metrics = await world.api.request(host, "GET", "/metrics")
    if not re.search(rb"(?m)^vard_backup_age_seconds [0-2](\.|$)", metrics) or not host.is_serving:
        raise Failed("the backup is behind")
    await restore_drill(world, host, world.system.stream("last drill"))


def _as_the_age_sees(step):
    """It only counts the leases, which is a documented limit."""
    return summarize_state(step.state) | {"leases": len(step.state.leases)}


def _clock_error(world):
    if world.has_clock_jumps:
        return math.inf
    return CLOCK_ERROR_SECONDS * SECOND + 3 * world.choices.skew * world.system.scheduler.now


def _source(directory):
    return Source(LocalDirectory(directory), Identities(()))


def _read(world, target, cluster):
    return read_place(_source(world.bucket.directory), target, cluster, world.root / "restored")


def _read_newest(world, cluster):
    """Until a gap has its full backup, a restore fails and names the last state before the gap."""
    try:
        return _read(world, Target(), cluster)
    except TransferError as error:
        advice = re.search(r"give --to-revision (\d+) --cluster (\S+)", str(error))
        if advice is None:
            raise
        return _read(world, Target(int(advice[1])), advice[2])


def _restore_revision(world, cluster, branch, rng):
    """Each revision that `inspect` lists can be restored."""
    for report in inspect_place(_source(world.bucket.directory), cluster):
        is_good = report.verified and report.restorable
        require(is_good or not world.choices.calm, "good_backups_restore", report)
        for listed in report.restorable:
            revision = rng.randint(listed.from_revision, listed.to_revision)
            content = _read(world, Target(revision), report.timeline or cluster)
            _check_content(world, content)
            require(
                content.revision == revision, "restores_are_exact", (content.revision, revision)
            )


def _restore_time(world, cluster, branch, rng):
    """It may fail, but never lacks a write that was applied by then."""
    at = rng.randrange(world.system.scheduler.now)
    try:
        content = _read(world, Target(time_ns=world.date_at(at)), cluster)
    except TransferError as error:
        require(not _is_restorable(world, cluster, at), "good_backups_restore", error)
        return
    _, step = _check_content(world, content)
    world.count("moment restored")
    error = _clock_error(world)
    if before := world.v3.latest_at(branch, at - error):
        require(before.state.latest.number <= content.revision, "restores_are_exact", at)
    if world.v3.proposal_times.get(step.state.latest, 0) > world.date_at(at + error):
        require(False, "restores_are_exact", f"revision {content.revision} is after {at}")


def _is_restorable(world, cluster, at):
    """Only with one clock that never jumps is every listed moment unambiguous."""
    if len(world.hosts) > 1 or world.has_clock_jumps or world.choices.skew:
        return False
    report, *others = inspect_place(_source(world.bucket.directory), cluster)
    moment = format_time(world.date_at(at))
    return not others and any(each.from_time < moment < each.to_time for each in report.restorable)


def _restore_damaged(world, cluster, branch, rng):
    """With a damaged file, a restore fails or gives the same state."""
    revision = _read_newest(world, cluster).revision
    directory = world.root / "damaged"
    shutil.rmtree(directory, ignore_errors=True)
    shutil.copytree(world.bucket.directory, directory)
    path = rng.choice(sorted(each for each in directory.rglob("[!.]*") if each.is_file()))
    if rng.random() < 0.5:
        path.write_bytes(flip_a_bit(path.read_bytes(), rng))
        reports = inspect_place(_source(directory), "")
        require(any(each.problems for each in reports), "damage_is_noticed", path.name)
    else:
        path.unlink()
    try:
        content = read_place(_source(directory), Target(revision), cluster, world.root / "restored")
    except TransferError:
        world.count("damage noticed")
    else:
        require(content.revision == revision, "restores_are_exact", path.name)
        _check_content(world, content)


def _check_content(world, content):
    """Returns the model's step for each API."""
    applier = V3Applier(MemoryRows())
    machine = ServerMachine((applier,))
    machine.restore(each for each in content.chunks() if (chunk_kind(each) or KIND_V3) == KIND_V3)
    return (world.v2.step_of_store(machine.store), world.v3.check_values(applier.store))


def _require_all(steps, promised):
    for step, least in zip(steps, promised, strict=True):
        if least and step.depth < least.depth:
            lacking = [each.request for each in least.since(step)[1:]]
            require(False, "backups_are_complete", f"it lacks {lacking}")


async def _start_from(world, subnet, revision, *source):
    drill = Site(world, "d", subnet, 1, {})
    (spare,) = drill.hosts
    drill.restore(spare, *source)
    spare.start()
    try:
        await drill.until_serving()
        require(spare.replica.mvcc.revisions.revision == revision, "restores_are_exact", revision)
        try:
            await read_everything(world, spare)
        except Failed:
            await read_everything(world, spare)  # The first attempt has logged in.
    finally:
        spare.set_disk({})
