"""Draws mutants, and prints which of them the simulator finds within a budget of new seeds."""

import argparse
import random
import sys

from tests.verification.mutation.score.draw import draw
from tests.verification.mutation.score.trial import Trial


def main():
    parser = argparse.ArgumentParser(prog="make mutation-score", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31), help="default: new")
    parser.add_argument("--count", type=int, default=100, help="mutants (default: 100)")
    parser.add_argument("--seconds", type=int, default=120, help="processor time (default: 120)")
    parser.add_argument("--group", type=int, default=25, help="mutants in one run (default: 25)")
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    mutants = draw(options.seed, options.count)
    trial = Trial(mutants)
    failures = trial.fill_budget(options.seed, options.seconds)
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
