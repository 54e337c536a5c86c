"""Runs the real decisions of --auto-rejoin for a machine that is new or has lost its disk.

The member keeps nothing between two rounds, so a lost query stands for its crash at that step.
"""

from __future__ import annotations

from tests.simulation.nodes.disk import Disk
from tests.simulation.nodes.host import CLUSTER
from tests.simulation.nodes.loop import SECOND
from vard_http.rejoin import decision
from vard_http.rejoin.repair import SILENCE_SECONDS
from vard_http.rejoin.report import Query, Report

ROUND_MICROSECONDS = 200_000
LOST_QUERY_FRACTION = 0.2


class EmptyMachine:
    """The old host stays in the world with its disk, by which the checker judges past commits."""

    def __init__(self, world, host):
        self._world = world
        self._host = host
        self._rng = host.rng("rejoin")
        self._since = world.scheduler.now
        host.removed = True
        host.crash("and loses its disk")
        world.empty_machines.add(host.urls)
        self._survey(Query(confirm=True))

    def _survey(self, query):
        world = self._world
        reports = {
            host.urls[0]: "down" for host in world.hosts.values() if host.urls != self._host.urls
        }

        async def ask(host, process):
            reports[host.urls[0]] = await process.supervisor.report(query)

        for host in world.hosts.values():
            is_cut = world.network.blocked_since(self._host.member, host.member) is not None
            if host.urls[0] not in reports or is_cut or self._rng.random() < LOST_QUERY_FRACTION:
                continue
            if host.urls in world.empty_machines:
                reports[host.urls[0]] = Report(f"{CLUSTER:x}", is_pristine=True)
            elif host.replica is not None:
                process = host.process
                process.loop.run_now(lambda h=host, p=process: p.loop.create_task(ask(h, p)))
        world.scheduler.after(ROUND_MICROSECONDS, self._decide, reports)

    def _decide(self, reports):
        has_waited = self._world.scheduler.now - self._since > SILENCE_SECONDS * SECOND
        match decision.decide(reports, self._is_mine, f"{CLUSTER:x}", trusts_minority=has_waited):
            case decision.Bootstrap():
                self._start(self._host.member)
            case decision.Join(_, member):
                if not any(report.is_confirmed for report in decision.received(reports)):
                    self._world.schedule.count("joined without a leader")
                self._start(int(member, 16))
            case decision.Replace(member):
                self._survey(Query(confirm=True, replace=member))
            case decision.Wait():
                self._survey(Query(confirm=True))

    def _is_mine(self, urls):
        return self._host.urls[0] in urls

    def _start(self, member):
        world = self._world
        world.empty_machines.remove(self._host.urls)
        host = world.hosts.get(member) or world.add_host(self._host.number, member)
        host.disk = Disk()
        host.removed = False
        if host is not self._host:
            world.schedule.count("member rejoined")
        host.start()
