"""Runs the workloads and the nemesis, and checks them until the end or the first violation."""

import asyncio
import contextlib
import itertools
import random
import time
import traceback
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from tests.e2e.endurance.apis import V2, V3, Api, Standby
from tests.e2e.endurance.copies import LAST_WRITE, check_copies
from tests.e2e.endurance.nemesis import Nemesis
from tests.e2e.endurance.resources import Sampler, check_level
from tests.e2e.endurance.secure_site import SecureSite
from tests.e2e.endurance.site import Site, eventually
from tests.e2e.endurance.workload import DIRECTORY, Workload
from tests.e2e.faults.checks import Verdict, expect_none
from vard_http.client import ClientError

SAMPLE_SECONDS: Final = 5.0

SECONDS_TO_JUDGE: Final = 90 * 60
"""A shorter run is still filling the key history and the log in its second half."""


class Plan(NamedTuple):
    seconds: float
    fault_seconds: float
    """The time from one fault to the next."""
    seed: int
    site: Callable[[Path, int], Site] = SecureSite

    @property
    def hour_seconds(self) -> int:
        """Returns the time that stands for an hour of retention, so that the run covers a day."""
        return max(60, int(self.seconds / 24))


class Violated(Exception):
    """A check has failed, which ends the run."""


class Run:
    """Keeps logs, data, samples and histories in the empty directory `out`."""

    def __init__(self, plan: Plan, out: Path) -> None:
        rng = random.Random(plan.seed)
        self._plan = plan
        self._out = out
        self._started = time.monotonic()
        self._verdicts: dict[str, Verdict] = {}
        self._site = plan.site(out, plan.hour_seconds)
        self._workloads = [Workload(api, self._site, rng) for api in (V2, V3)]
        self._nemesis = Nemesis(self._site, random.Random(plan.seed), self._report)
        self._sampler = Sampler(self._site, out / "samples.jsonl")

    async def verdicts(self) -> list[Verdict]:
        """Carries out the run, and returns the last verdict of each check."""
        failures = []
        with self._site:
            try:
                await self._run()
            except* Violated:
                pass
            except* Exception as group:
                traceback.print_exception(group)
                failures = [repr(error) for error in group.exceptions]
            finally:
                for workload in self._workloads:
                    workload.history.store(self._out / workload.name)
                    self._report(f"errors in {workload.name}: {dict(workload.errors)}")
                    await workload.close()
        return [*self._verdicts.values(), expect_none("nothing is stuck", failures, "nothing")]

    async def _run(self) -> None:
        await self._site.start()
        for workload in self._workloads:
            await workload.mark("first")
        self._report("the servers are ready")
        self._started = time.monotonic()
        no_more_faults = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            endless = [tasks.create_task(c) for w in self._workloads for c in w.watchers()]
            workers = [tasks.create_task(c) for w in self._workloads for c in w.workers()]
            sampling = tasks.create_task(self._sample())
            faults = tasks.create_task(self._nemesis.run(self._plan.fault_seconds, no_more_faults))
            await self._check_continuously()
            sampling.cancel()
            no_more_faults.set()
            await faults
            for workload in self._workloads:
                workload.stop()
            await eventually("the clients end", partial(_have_ended, workers))
            await self._finish()
            for task in endless:
                task.cancel()

    async def _sample(self) -> None:
        while True:
            self._sampler.sample(self._elapsed)
            await asyncio.sleep(SAMPLE_SECONDS)

    async def _check_continuously(self) -> None:
        """Checks the history, one member and the standby in each round."""
        site = self._site
        for number, member in enumerate(itertools.cycle(site.members), 1):
            await asyncio.sleep(min(self._plan.fault_seconds / 4, 45))
            self._check_processes()
            for workload, kind in zip(self._workloads, (V2, V3), strict=True):
                api = kind(**site.access(workload.name, member))
                with contextlib.suppress(ClientError):
                    await self._check_keys(workload, member.name, api, workload.acknowledged)
            in_v3 = self._workloads[1]
            for standby in site.standbys:
                api = Standby(**site.access("v3", standby, user="root"))
                with contextlib.suppress(ClientError):
                    await self._check_keys(in_v3, "the standby", api, in_v3.acknowledged_long_ago())
            if number % 4 == 0:
                self._report_progress()
            if self._elapsed >= self._plan.seconds:
                return

    async def _check_keys(self, workload: Workload, where: str, api: Api, at_least: int) -> None:
        async with api.client:
            found = await api.read(DIRECTORY)
        verdict = await workload.check_keys(where, found, at_least)
        # The keys are judged by a watcher's events, so a fault of the watch is reported first.
        self._record([*workload.check_history(), verdict], workload.name)

    def _check_processes(self) -> None:
        servers = self._site.servers
        down = self._nemesis.down
        exits = [f"{s.name}: {s.log()[-500:]}" for s in servers if not s.alive and s is not down]
        self._record([expect_none("no member exits unexpectedly", exits, "none")])

    async def _finish(self) -> None:
        site = self._site
        for workload in self._workloads:
            await self._check_end(workload)
        self._record(await check_copies(site))
        self._check_processes()
        self._report_progress()
        tracebacks = [f"see {s.name}.log" for s in site.servers if "Traceback" in s.log()]
        verdicts = [expect_none("no tracebacks in logs", tracebacks, "none")]
        if self._plan.seconds >= SECONDS_TO_JUDGE:
            restarted = [s.name for s in site.servers if s not in self._nemesis.never_restarted]
            series = {
                name: values
                for name, values in self._sampler.series.items()
                if site.has_retention or not name.endswith(" disk")
            }
            verdicts += check_level(series, restarted, site.hour_seconds)
        else:
            self._report(f"growth is judged only in runs of {SECONDS_TO_JUDGE // 60} minutes")
        self._record(verdicts)

    async def _check_end(self, workload: Workload) -> None:
        """Waits until nothing is left to expire, writes once more, and checks everything."""
        api = workload.connect(user="root")

        async def has_only_lasting_keys() -> bool:
            return not await api.expiring_keys("/")

        async def is_checked() -> bool:
            await self._check_keys(workload, "the end", workload.connect(), workload.acknowledged)
            return all(log.reached >= workload.acknowledged for log in workload.history.watched)

        await eventually(f"all locks and leases of {workload.name} end", has_only_lasting_keys)
        await workload.mark(LAST_WRITE)
        await eventually(f"all watches of {workload.name} reach the last write", is_checked)
        self._record(workload.check_history(), workload.name)

    def _record(self, verdicts: Iterable[Verdict], api: str = "") -> None:
        """Keeps the verdicts. Raises Violated."""
        for verdict in verdicts:
            name = f"{api}: {verdict.name}" if api else verdict.name
            self._verdicts[name] = replace(verdict, name=name)
        if any(verdict.outcome != "holds" for verdict in self._verdicts.values()):
            raise Violated

    @property
    def _elapsed(self) -> float:
        return time.monotonic() - self._started

    def _report_progress(self) -> None:
        loads = [
            f"{w.name} {len(w.history.unique_writes)} writes {w.errors.total()} errors"
            for w in self._workloads
        ]
        faults = f"{self._nemesis.counts.total()} faults"
        self._report(", ".join(["all holds", faults, *loads]) + f" | {self._sampler.describe()}")

    def _report(self, text: str) -> None:
        clock = time.strftime("%H:%M:%S", time.gmtime())
        print(f"{clock} minute {self._elapsed / 60:5.1f}: {text}", flush=True)


async def _have_ended(tasks: Iterable[asyncio.Task[None]]) -> bool:
    return all(task.done() for task in tasks)
