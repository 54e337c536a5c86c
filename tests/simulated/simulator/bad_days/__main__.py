"""Enumerates or samples bad days, or plays one again with its trace."""

import argparse
import gc
import multiprocessing
import sys
from collections import Counter
from functools import partial

from tests.simulated.simulator.bad_days.day import BadDay, play
from tests.simulated.simulator.bad_days.procedures import PROCEDURES
from tests.simulated.simulator.bad_days.search import enumerate_days, sample, starts

_PROGRESS_INTERVAL = 100


def _parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("day", nargs="?", type=BadDay.parse, help="as a failure has printed it")
    parser.add_argument("--depth", type=int, default=3, help="enumerate up to this many events")
    parser.add_argument("--samples", type=int, default=0, help="also play this many longer days")
    parser.add_argument("--procedure", choices=PROCEDURES, action="append", help="only this one")
    parser.add_argument("--step", help="only this one")
    parser.add_argument("--last-release", action="store_true", help="run the release before")
    parser.add_argument("--jobs", type=int, default=multiprocessing.cpu_count())
    return parser.parse_args()


def main():
    arguments = _parse_arguments()
    play_one = partial(play, uses_last_release=arguments.last_release)
    if arguments.day:
        outcome = play_one(arguments.day)
        print(outcome.trace, outcome.failure or "passed", sep="\n")
        return bool(outcome.failure)
    procedures = arguments.procedure or PROCEDURES
    first = [day for day in starts(procedures) if arguments.step in (None, day.step)]
    sampled = [sample(seed, procedures) for seed in range(arguments.samples)]
    counts = Counter()
    play_one(first[0])  # The workers inherit its imports, and the collector skips their objects.
    gc.freeze()
    with multiprocessing.get_context("fork").Pool(arguments.jobs, maxtasksperchild=200) as pool:
        play_all = partial(pool.imap, play_one)
        for days, depth in ((first, arguments.depth), (sampled, 0)):
            for day, outcome in enumerate_days(days, depth, play_all):
                counts["sampled" if days is sampled else f"of length {len(day.events)}"] += 1
                if counts.total() % _PROGRESS_INTERVAL == 0:
                    print(f"{dict(counts)}, now at {day}", file=sys.stderr)
                if outcome.failure:
                    counts["failed"] += 1
                    print(day, outcome.failure, flush=True)
    print(", ".join(f"{count} {name}" for name, count in counts.items()))
    return bool(counts["failed"])


if __name__ == "__main__":
    sys.exit(main())
