"""Runs mutants on the simulator, each run in a process of its own."""

import gc
import multiprocessing
import resource
import shutil
import tempfile
import time
from typing import NamedTuple

from tests.simulated.simulator.budgets import find_budgets
from tests.simulated.simulator.members import run as members
from tests.simulated.simulator.run import SimulationFailed, play
from tests.simulated.simulator.system.releases import CURRENT, last_release
from tests.simulated.verification.mutation.score.draw import compile_mutant

STEPS = 1000
MAX_RUN_SECONDS = 60
SLOW_FACTOR = 3
SLOW_SECONDS = 4
"""A mutant that makes a run this much longer goes on alone, on its own budget."""
MAX_MEMORY_BYTES = 4 << 30

_WARM_UP = "members:size=1,standby_size=1,backup_minutes=1,v3_keys,v2_keys,accounts,copy_drill"
"""Each forked run would otherwise import the libraries again that a member loads on first use."""


class Outcome(NamedTuple):
    failure: str
    seconds: float
    """Of processor time."""


class Trial:
    def __init__(self, mutants):
        self.seeds = {}
        """The time of each without a mutant."""
        self._code = {mutant: compile_mutant(mutant) for mutant in mutants}
        for release in (CURRENT, last_release()):
            find_budgets(release)
        play(_WARM_UP, 0, 100)
        gc.freeze()

    def fill_budget(self, seeds, seconds):
        """Takes seeds from an iterator. Returns the failures without a mutant, by seed."""
        failures = {}
        while sum(self.seeds.values()) < seconds:
            seed = next(seeds)
            outcome = self._run(seed, [])
            if outcome.failure:
                failures[seed] = outcome.failure
            else:
                self.seeds[seed] = outcome.seconds
        return failures

    def find(self, group):
        """Yields each mutant that a seed finds, with the outcome of all seeds up to that.

        The group's mutants run together until a seed fails. One can hide another, which lowers the
        score. None is counted unless it fails alone.
        """
        spent = dict.fromkeys(group, 0)
        budget = sum(self.seeds.values())
        alone = []
        for seed, seconds in self.seeds.items():
            together = [each for each in spent if each not in alone]
            groups = [together, *([each] for each in alone if each in spent)]
            outcomes = dict(pair for each in groups for pair in self._isolate(seed, each))
            for mutant in list(spent):
                outcome = outcomes.get(mutant, Outcome("", seconds))
                spent[mutant] += outcome.seconds
                if outcome.failure:
                    yield mutant, outcome._replace(seconds=spent.pop(mutant))
                elif spent[mutant] > budget:
                    del spent[mutant]
                elif mutant in outcomes and mutant not in alone:
                    alone.append(mutant)

    def _isolate(self, seed, group):
        """Yields the mutants with which the seed fails or takes far longer."""
        if not group:
            return
        limit = int(SLOW_FACTOR * self.seeds[seed]) + SLOW_SECONDS
        outcome = self._run(seed, group, MAX_RUN_SECONDS if len(group) == 1 else limit)
        if not outcome.failure and outcome.seconds < limit:
            return
        if len(group) == 1:
            yield group[0], outcome
        else:
            yield from self._isolate(seed, group[::2])
            yield from self._isolate(seed, group[1::2])

    def _run(self, seed, mutants, limit=MAX_RUN_SECONDS):
        """A run that its limits end has reported nothing, and so has found nothing."""
        context = multiprocessing.get_context("fork")
        receiver, sender = context.Pipe(duplex=False)
        scratch = tempfile.mkdtemp(dir=members.SCRATCH)
        child = context.Process(target=self._play, args=(seed, mutants, limit, scratch, sender))
        child.start()
        sender.close()
        try:
            return receiver.recv()
        except EOFError:
            return Outcome("" if mutants else "no result", limit)
        finally:
            child.kill()
            child.join()
            shutil.rmtree(scratch, ignore_errors=True)

    def _play(self, seed, mutants, limit, scratch, sender):
        resource.setrlimit(resource.RLIMIT_CPU, (limit, limit))
        resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
        members.SCRATCH = scratch
        for function, code in map(self._code.get, mutants):
            function.__code__ = code
        try:
            play(members.NAME, seed, STEPS)
        except SimulationFailed as failure:
            sender.send(Outcome(failure.name, time.process_time()))
        else:
            sender.send(Outcome("", time.process_time()))
