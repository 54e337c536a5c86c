"""Draws mutants, and prints which of them the simulator finds within a budget of new seeds."""

import argparse
import itertools
import random
import sys

from tests.simulated.simulator.members.focus import AREAS, area_of
from tests.simulated.verification.mutation.score.draw import PACKAGES, draw
from tests.simulated.verification.mutation.score.trial import Trial


def main():
    parser = argparse.ArgumentParser(prog="make mutation-score", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31), help="default: new")
    parser.add_argument("--count", type=int, default=100, help="mutants (default: 100)")
    parser.add_argument("--seconds", type=int, default=120, help="processor time (default: 120)")
    parser.add_argument("--group", type=int, default=25, help="mutants in one run (default: 25)")
    narrow = parser.add_argument_group("to improve one part; the result is not the score")
    narrow.add_argument("--only", nargs="+", default=PACKAGES, help="folders or files of mutants")
    narrow.add_argument("--area", choices=AREAS, help="takes only the seeds of this area")
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    mutants = draw(options.seed, options.count, options.only)
    trial = Trial(mutants)
    seeds = (
        seed for seed in itertools.count(options.seed) if options.area in (None, area_of(seed))
    )
    failures = trial.fill_budget(seeds, options.seconds)
    print(f"draw {options.seed}: each mutant gets {len(trial.seeds)} seeds from that number on")
    for seed, failure in failures.items():
        print(f"seed {seed} fails without a mutant: {failure}")
    found = []
    for start in range(0, len(mutants), options.group):
        group = mutants[start : start + options.group]
        for mutant, outcome in trial.find(group):
            if outcome.seconds <= options.seconds:
                found.append(mutant)
                print(f"found as {outcome.failure} in {outcome.seconds:.0f} s: {mutant}")
        for mutant in group:
            if mutant not in found:
                print(f"survives: {mutant}")
    print(f"{len(found)} of {len(mutants)} found; a survivor need not break a guarantee")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
