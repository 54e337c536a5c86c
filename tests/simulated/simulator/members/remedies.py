"""Does what a member that does not serve has advised, and nothing that it has not."""

import contextlib
import re

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.host import REMOVED
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb

_REPLACE = ("To repair it, run", "add it again with an empty", "replace the one that differs")
_ADD = ("add it with `vardctl member add", "error validating peerURLs")


async def apply_remedies(world, site):
    for host in list(site.hosts):
        if not world.operator.is_busy:
            with contextlib.suppress(Failed):
                await _follow_advice(world, site, host)


async def _follow_advice(world, site, host):
    advice = host.advice
    if host.is_serving:
        await _tidy_up(world, site, host.replica)
    elif match := re.search(r"the member at (\S+) once with --force-new-cluster", advice):
        require(site.may_force, "forcing_is_the_last_resort", f"{host.name}: {advice}")
        (survivor,) = (each for each in site.hosts if each.peer_url == match[1])
        await world.operator.force(site, survivor)
        site.may_force = False
        for each in site.hosts:
            each.advice = ""
        world.count("remedy: force")
    elif "move this directory away" in advice or "cannot be merged" in advice or advice == REMOVED:
        if advice == REMOVED or host.has_lost_data:
            _start_empty(host)
            world.count("remedy: move the directory away")
    elif any(text in advice for text in _REPLACE) and host.has_lost_data:
        member = (await site.members()).get(host.peer_url)
        if member is not None and member.name:
            await site.call("Cluster/MemberRemove", admin.MemberRemoveRequest(member.ID))
        _start_empty(host)
        world.count("remedy: replace")
    elif any(text in advice for text in _ADD):
        await site.add(host)
        world.count("remedy: add")
    elif "no member of --initial-cluster leads" in advice and _has_outdated_list(host):
        host.kill()  # It starts again with the current list.
        world.count("remedy: list all members")


def _has_outdated_list(host):
    listed = host.member.config.initial_cluster if host.member else None
    return listed is not None and any(each.name not in listed for each in host.site.hosts)


async def _tidy_up(world, site, replica):
    """Completes what the operator has begun, by what `member list` and `alarm list` show."""
    if replica.mvcc.alarms.has(pb.AlarmType.NOSPACE):
        await site.disarm(pb.AlarmType.NOSPACE)
        world.count("remedy: disarm")
    machines = {host.peer_url for host in site.hosts}
    for member in replica.cluster.members.values():
        # A wrong address leaves such a learner, as does a stray copy of a removed member.
        if member.learner and member.peer_urls[0] not in machines:
            await site.call("Cluster/MemberRemove", admin.MemberRemoveRequest(member.id))
    if replica.me in replica.learners:
        await site.call("Cluster/MemberPromote", admin.MemberPromoteRequest(replica.me))
        world.count("remedy: promote")


def _start_empty(host):
    host.set_disk({})
    host.has_lost_data = True
    host.flags["initial-cluster-state"] = "existing"
    host.start()
