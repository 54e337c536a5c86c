"""Restores copies on a spare machine, and checks that they have what was promised."""

import math
import re
import shutil

from tests.harness.in_process.v3_rows import MemoryRows
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.driver import rarely
from tests.simulated.simulator.members.clients.v3 import read_everything
from tests.simulated.simulator.members.commands import run_command, save
from tests.simulated.simulator.members.oracle.chunks import check_chunk_sizes
from tests.simulated.simulator.members.oracle.steps import Interval
from tests.simulated.simulator.members.oracle.stores import summarize_state
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.disk import flip_a_bit
from vard_http._backup.continuous.pieces import SEGMENT, parse_piece
from vard_http._backup.errors import TransferError
from vard_http._backup.incarnation_tag import tag_of
from vard_http._backup.locations.address import locate
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.locations.times import format_time, parse_time
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.inspection import inspect_file, inspect_location
from vard_http._backup.recovery.restore import read_location
from vard_http._backup.recovery.target import Target
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.appliers import chunk_kind
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3


@rarely
async def copy_drill(world, host, rng):
    content = await check_copy(world, host, rng.choice(copies.ALL), rng)
    if rng.random() < 0.2:
        _check_report(world, content)
    if rng.random() < 0.3 and not _is_fenced(world, content):
        bump = rng.choice(((), copies.bump_arguments(world, content)))
        revision = content.revision + (copies.BUMP if bump else 0)
        await _start_from(world, "127.0.4", revision, save(world, content), *bump)


async def check_copy(world, host, make, rng):
    intervals = [Interval(order, host) for order in world.orders]
    replica = host.replica
    is_on_disk = not replica or replica.applied <= replica.raft.state.log.durable_index
    content = await make(world, host, rng)
    steps = check_content(world, content)
    if make is copies.online_backup:
        check_chunk_sizes(content)
        stated = content.header.revision
        is_stated = stated == steps[1].state.latest.number or not steps[1].parent
        require(is_stated, "restores_are_exact", f"the backup states revision {stated}")
    if make is copies.etcd_snapshot:
        require_all(steps, [None, intervals[1].own])
    elif make in copies.COMPLETE and (is_on_disk or make is copies.online_backup):
        require_all(
            steps, [each.first if make is copies.online_backup else each.own for each in intervals]
        )
    return content


async def backup_age(world, host):
    metrics = await world.api.request(host, "GET", "/metrics")
    age = re.search(rb"(?m)^vard_backup_age_seconds (.*)", metrics)
    return float(age[1]) if age else math.inf


def cluster_of(world, replica):
    """Returns the value of --cluster."""
    history = f"{replica.cluster_id:x}-{tag_of(replica.incarnation_guard.claim().incarnation):x}"
    operator = world.operator
    return history if operator.has_forked or operator.has_duplicated_sole_founder else ""


@rarely
async def restore_drill(world, host, rng):
    replica = host.replica
    branch = host.branch
    content = await check_age(world, host)
    if content is None:
        return
    choice = cluster_of(world, replica)
    rng.choice((_restore_revision, _restore_time, _restore_damaged))(world, choice, branch, rng)
    if rng.random() < 0.15 and not _is_fenced(world, content):
        check_content(world, read_target(world, Target(content.revision), choice))
        place = (world.bucket.directory, "--identity", world.bucket.identity_file)
        options = ("--to-revision", content.revision, "--cluster", choice)
        await _start_from(world, "127.0.3", content.revision, *place, *options)
    world.count("backup restored")


async def check_age(world, host):
    """Returns the newest backup, if the age that the member reports promises one."""
    replica = host.replica
    branch = host.branch
    asked_at = world.system.scheduler.now
    await world.ledger.check(host)  # A member that is cut off does not know of the latest writes.
    age = await backup_age(world, host)
    if math.isinf(age) or host.replica is not replica:
        return None
    if world.site.reverts:
        return None  # The operator would have to choose between two timelines of one history.
    try:
        content = read_newest(world, cluster_of(world, replica))
    except TransferError as error:
        is_ambiguous = "unless a clock has jumped" in str(error)
        has_cause = world.has_clock_jumps or world.choices.skew
        require(is_ambiguous and has_cause, "good_backups_restore", error)
        return None
    world.system.trace(host.name, f"reports a backup of age {age}")
    promised_at = asked_at - age * SECOND - world.clock_error
    promised = [order.latest_at(branch, promised_at) for order in world.orders]
    _, restored = steps = check_content(world, content)
    # The age is 0 again if changes cancel out, such as an alarm and its end. Logins do not count.
    later = world.v3.latest(branch).since(promised[1] or restored)
    # It goes by the last segment, which a full backup may have overtaken.
    shipped = [_as_the_age_sees(step) for step in steps_of_revision(restored)]
    if any(_as_the_age_sees(step) in shipped for step in later):
        promised[1] = None
    require_all(steps, promised)
    return content


def steps_of_revision(last):
    """Yields the steps up to this one that have its revision, latest first."""
    step = last
    while step and step.state.latest is last.state.latest:
        yield step
        step = step.parent


def _as_the_age_sees(step):
    """It only counts the leases, which is a documented limit."""
    return summarize_state(step.state) | {"leases": len(step.state.leases)}


def _source(world, directory=None):
    return Source(LocalDirectory(directory or world.bucket.directory), world.bucket.identities)


def read_target(world, target, cluster=""):
    return read_location(_source(world), target, cluster, world.root / "restored")


def read_newest(world, cluster):
    """Until a gap has its full backup, a restore fails and names the last state before the gap."""
    try:
        return read_target(world, Target(), cluster)
    except TransferError as error:
        advice = re.search(r"give --to-revision (\d+) --cluster (\S+)", str(error))
        if advice is None:
            raise
        return read_target(world, Target(int(advice[1])), advice[2])


def _restore_revision(world, cluster, branch, rng):
    """Each revision that `inspect` lists can be restored."""
    for report in inspect_location(_source(world), cluster):
        is_good = report.verified and report.restorable
        require(is_good or not world.choices.calm, "good_backups_restore", report)
        if report.kind == "backups":
            _restore_singles(world, report, rng)
            continue
        for listed in report.restorable:
            revision = rng.randint(listed.from_revision, listed.to_revision)
            content = read_target(world, Target(revision), report.timeline or cluster)
            check_content(world, content)
            require(
                content.revision == revision, "restores_are_exact", (content.revision, revision)
            )


def _restore_singles(world, report, rng):
    """A scheduled backup is selected by its time, and may be refused only as ambiguous."""
    for listed in rng.sample(report.restorable, min(2, len(report.restorable))):
        try:
            content = read_target(
                world, Target(time_ns=parse_time(listed.to_time)), report.incarnation
            )
        except TransferError as error:
            require("unless a clock has jumped" in str(error), "good_backups_restore", error)
            continue
        check_content(world, content)
        require(content.revision == listed.to_revision, "restores_are_exact", listed)
        world.count("single backup restored")


def _check_report(world, content):
    """`inspect` counts what a restore of that file has."""
    path = save(world, content)
    place, stored = locate(str(path))
    report = inspect_file(Source(place, world.bucket.identities), stored)
    _, step = check_content(world, content)
    state = step.state
    found = (report.revision, report.keys, report.leases, report.verified)
    expected = (state.latest.number, len(state.latest.keys), len(state.leases), True)
    require(found == expected, "good_backups_restore", report)
    path.write_bytes(path.read_bytes()[:-1])
    report = inspect_file(Source(place, world.bucket.identities), stored)
    require(report.problems and not report.restorable, "damage_is_noticed", report)


def _restore_time(world, cluster, branch, rng):
    """It may fail, but never lacks a write that was applied by then, and has no later one."""
    at = rng.randrange(world.system.scheduler.now)
    later = (each for each in world.v3.proposal_times.values() if each > world.date_at(at))
    if (date := next(later, None)) and not world.has_clock_jumps:
        at += (date - world.date_at(at)) // 1000 - 1  # This is the last moment without that write.
    try:
        content = read_target(world, Target(time_ns=world.date_at(at)), cluster)
    except TransferError as error:
        require(not _is_restorable(world, cluster, at), "good_backups_restore", error)
        return
    _, step = check_content(world, content)
    world.count("moment restored")
    error = world.clock_error
    if before := world.v3.latest_at(branch, at - error):
        require(before.state.latest.number <= content.revision, "restores_are_exact", at)
    if world.choices.continuous and not (world.choices.skew or world.has_clock_jumps):
        error = 0
    if world.v3.proposal_times.get(step.state.latest, 0) > world.date_at(at + error):
        require(False, "restores_are_exact", f"revision {content.revision} is after {at}")


def _is_restorable(world, cluster, at):
    """Only with one clock that never jumps is every listed moment unambiguous."""
    if len(world.hosts) > 1 or world.has_clock_jumps or world.choices.skew:
        return False
    report, *others = inspect_location(_source(world), cluster)
    moment = format_time(world.date_at(at))
    return not others and any(each.from_time < moment < each.to_time for each in report.restorable)


def _restore_damaged(world, cluster, branch, rng):
    """With a damaged file, a restore fails or gives the same state."""
    revision = read_newest(world, cluster).revision
    directory = world.root / "damaged"
    shutil.rmtree(directory, ignore_errors=True)
    shutil.copytree(world.bucket.directory, directory)
    files = world.bucket.files
    path = directory / rng.choice((*files, files[-1])).relative_to(world.bucket.directory)
    targets = [Target(revision)]
    if rng.random() < 0.6:
        data = path.read_bytes()
        path.write_bytes(rng.choice((flip_a_bit(data, rng), data[: rng.randrange(len(data))])))
        require(_finds_problems(world, directory), "damage_is_noticed", path.name)
        targets.append(Target())  # Without a trace of a file, the newest state is an earlier one.
    else:
        is_needed = _is_between_segments(directory, path)
        path.unlink()
        require(not is_needed or _finds_problems(world, directory), "damage_is_noticed", path.name)
    for target in targets:
        try:
            content = read_location(
                _source(world, directory), target, cluster, world.root / "restored"
            )
        except TransferError:
            world.count("damage noticed")
        else:
            require(content.revision >= revision, "restores_are_exact", path.name)
            require(target.revision in (None, content.revision), "restores_are_exact", path.name)
            check_content(world, content)


def _finds_problems(world, directory):
    return run_command("inspect", directory, "--identity", world.bucket.identity_file) == 1


def _is_between_segments(directory, path):
    """If so, only this file leads from a full backup to a later segment of the same chain."""
    pieces = {each.name: parse_piece(each) for each in LocalDirectory(directory).files()}
    lost = pieces.pop(path.relative_to(directory).as_posix(), None)
    if lost is None or lost.kind != SEGMENT:
        return False
    own = [each for each in pieces.values() if each and each.timeline == lost.timeline]
    segments = [each for each in own if each.kind == SEGMENT]
    return (
        all(each.chain == lost.chain for each in own)
        and any(each.kind != SEGMENT and each.index <= lost.after for each in own)
        and any(each.after >= lost.index for each in segments)
        and not any(each.after < lost.index and each.index > lost.after for each in segments)
    )


def check_content(world, content):
    """Returns the model's step for each API."""
    applier = V3Applier(MemoryRows())
    machine = ServerMachine((applier,))
    machine.restore(each for each in content.chunks() if (chunk_kind(each) or KIND_V3) == KIND_V3)
    if applier.store.is_standby and world.site is not world.source:
        raise Failed("a damaged copy has a state from before the promotion", is_rejection=True)
    return (world.v2.step_of_store(machine.store), world.v3.check_values(applier.store))


def require_all(steps, promised):
    for step, least in zip(steps, promised, strict=True):
        if least and step.depth < least.depth:
            lacking = [each.request for each in least.since(step)[1:]]
            require(False, "backups_are_complete", f"it lacks {lacking}")


def _is_fenced(world, content):
    """A restore drops a hand-back's fence, which leads to a state that the oracle has not seen."""
    _, step = check_content(world, content)
    return any(is_hand_back_fence(member) for _, member in step.state.alarms)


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
