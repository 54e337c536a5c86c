"""Runs many simulation seeds and prints a minimized trace of the first failure.

Faults and requests are numbered, and each derives its randomness from the seed and its number. One
can therefore be left out without changing the others, which is how a run is minimized.

python -m tests.simulated.simulator --profile chaos --seeds 0:1000 --steps 2000
"""

import argparse
import gc
import random
import sys
import time
from collections import Counter

from tests.simulated.simulator.client import run as client
from tests.simulated.simulator.members import rare_states
from tests.simulated.simulator.members.liveness import run as liveness
from tests.simulated.simulator.members.liveness.situation import enumerated
from tests.simulated.simulator.members.run import NAME
from tests.simulated.simulator.result import RunResult
from tests.simulated.simulator.run import PROFILES, SimulationFailed, play
from tests.simulated.simulator.shrink import shrink

DIRECTED_SEEDS = 10
"""A profile has this many seeds to reach a state that a batch has missed."""


def seed_range(text: str) -> range:
    """Parses `A:B` as the seeds A to B-1, and `A` as a single seed."""
    first, colon, stop = text.partition(":")
    return range(int(first), int(stop) if colon else int(first) + 1)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulated.simulator", description=__doc__
    )
    others = (f"{NAME}:CHOICES", liveness.NAME, f"{liveness.NAME}:SITUATION", liveness.ENUMERATED)
    others += (client.NAME, f"{client.NAME}:CHOICES")
    choices = f"by default all of {', '.join(PROFILES)}; or one of {', '.join(others)}"
    parser.add_argument("--profile", help=choices)
    parser.add_argument("--seeds", type=seed_range, metavar="A:B", help="default: 100 random seeds")
    parser.add_argument(
        "--steps", type=int, default=1000, help="events (cores) or units of 10 ms (members)"
    )
    parser.add_argument("--no-shrink", action="store_true", help="do not minimize failing runs")
    parser.add_argument("--seconds", type=int, help="processor time for each profile's seeds")
    options = parser.parse_args()
    modes = (liveness.NAME, client.NAME)
    if options.profile and options.profile.partition(":")[0] not in (*PROFILES, *modes):
        parser.error(f"unknown profile {options.profile}")
    if options.profile and options.profile.startswith(modes):
        options.no_shrink = True  # Their runs have no schedule that could be shortened.
    if options.seeds is None and options.profile == liveness.ENUMERATED:
        options.seeds = range(len(enumerated()))
    if options.seeds is None:
        first = random.randrange(1 << 31)
        options.seeds = range(first, 1 << 32 if options.seconds else first + 100)
        print(f"seeds from {first} on", flush=True)
    gc.freeze()  # Each run ends with a collection, which need not scan the modules.
    failures = 0
    for profile in [options.profile] if options.profile else PROFILES:
        started = time.process_time()
        results = []
        count = 0
        for seed in options.seeds:
            if options.seconds and time.process_time() - started > options.seconds:
                break
            count += 1
            try:
                results.append(play(profile, seed, options.steps))
            except SimulationFailed as failure:
                failures += 1
                skip = options.no_shrink or failures > 1
                report(profile, seed, options.steps, failure, skip_shrinking=skip)
        print(summary(profile, results, count, time.process_time() - started))
        is_batch = profile == NAME and len(results) >= rare_states.RANDOM_BATCH_SEEDS
        if is_batch:
            for state in rare_states.unreached(results):
                failures += not reach(state, options.seeds[:DIRECTED_SEEDS], options.steps)
        sys.stdout.flush()
    return 1 if failures else 0


def reach(state: str, seeds: range, steps: int) -> bool:
    """Tries the profile of a state that a batch has missed, and prints the outcome."""
    if profile := rare_states.PROFILE_BY_STATE.get(state):
        for seed in seeds:
            try:
                result = play(profile, seed, steps)
            except SimulationFailed as failure:
                report(profile, seed, steps, failure, skip_shrinking=True)
                return False
            if result.event_counts[state]:
                print(f"{profile}, seed {seed} has reached: {state}")
                return True
    print(f"--- {NAME}: no seed has reached: {state}")
    return False


def report(
    profile: str, seed: int, steps: int, failure: SimulationFailed, *, skip_shrinking: bool
) -> None:
    """Prints a failing run, minimized unless `skip_shrinking` is set."""
    print(f"--- {profile}, seed {seed}: {failure.summary}", flush=True)
    shrunk = None if skip_shrinking else shrink(profile, seed, steps)
    if shrunk is None:
        print(f"{failure}\n", flush=True)
        return
    actions, shortest = shrunk
    print(f"{shortest}\n{len(actions)} actions are needed for this:")
    for action in actions:
        print("   ", *action)
    print(flush=True)


def summary(profile: str, results: list[RunResult], requested: int, seconds: float) -> str:
    """Returns one line of statistics for the runs of a profile."""
    happened: Counter[str] = Counter()
    for run in results:
        happened += run.event_counts
    counts = ", ".join(f"{count} {kind}" for kind, count in happened.most_common())
    return (
        f"{profile:<13} {len(results)} of {requested} seeds hold in {seconds:.1f} s:"
        f" {sum(p.steps for p in results)} steps, {sum(p.elections for p in results)} elections,"
        f" {sum(p.committed for p in results)} commits,"
        f" {sum(p.acknowledged for p in results)} acknowledged,"
        f" {sum(p.reads for p in results)} reads,"
        f" {sum(p.milliseconds for p in results) // 1000} virtual seconds; {counts}"
    )


if __name__ == "__main__":
    sys.exit(main())
