"""Sends the same random v2 requests to two servers, and compares the responses byte for byte.

    python -m tests.e2e.conformance.differential --seeds 0:200 --steps 100 --left etcd --right vard

This prints the first difference of each seed, and exits with 1 if there is any. `--shrink` first
minimizes the steps on fresh servers. Running etcd against etcd must show no difference, which
proves that a difference against vard is real.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence

from tests.e2e.conformance.departures import CORS_AS_IN_ETCD
from tests.e2e.conformance.runner import Difference, Runner, format_difference
from tests.e2e.conformance.shrink import SHRINK_TIMEOUT_SECONDS, shrink
from tests.e2e.conformance.side import Side
from tests.e2e.conformance.steps import Step
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS


def compare(
    seeds: range, steps: int, left: Kind, right: Kind, skip: frozenset[str] = frozenset()
) -> Iterator[Difference | None]:
    """Yields each seed's first difference, or None. The servers restart only after a difference."""
    runner: Runner | None = None
    try:
        for seed in seeds:
            runner = runner or _start_pair(left, right, skip)
            difference = runner.run(seed, steps)
            yield difference
            if difference is not None:
                _close(runner)
                runner = None
    finally:
        if runner is not None:
            _close(runner)


def _shrink_on_fresh_servers(found: Difference, left: Kind, right: Kind) -> Difference:
    """Returns the same difference with as few steps as can be found."""

    def replay(steps: Sequence[Step]) -> Difference | None:
        runner = _start_pair(left, right, frozenset(), SHRINK_TIMEOUT_SECONDS)
        try:
            return runner.replay(found.seed, steps)
        finally:
            _close(runner)

    return shrink(found, replay)


def _start_pair(
    left: Kind, right: Kind, skip: frozenset[str], timeout: float = TIMEOUT_SECONDS
) -> Runner:
    first: Server = start_server(left, [CORS_AS_IN_ETCD])
    try:
        second = start_server(right, [CORS_AS_IN_ETCD])
    except BaseException:
        first.close()
        raise
    return Runner(Side(left, first), Side(right, second), skip, timeout=timeout)


def _close(runner: Runner) -> None:
    runner.left.close()
    runner.right.close()


def parse_seeds(text: str) -> range:
    """Parses `A:B`, or a single seed, as a range."""
    first, _, last = text.partition(":")
    return range(int(first), int(last or int(first) + 1))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.conformance.differential")
    parser.add_argument("--seeds", type=parse_seeds, default=range(20), help="A:B, or one seed")
    parser.add_argument("--steps", type=int, default=100)
    parser.add_argument("--left", choices=("etcd", "vard"), default="etcd")
    parser.add_argument("--right", choices=("etcd", "vard"), default="vard")
    parser.add_argument("--skip", default="", help="comma-separated categories to leave out")
    parser.add_argument("--shrink", action="store_true", help="minimize the steps (slow)")
    options = parser.parse_args()
    count = 0
    skip = frozenset(options.skip.split(",")) - {""}
    for difference in compare(options.seeds, options.steps, options.left, options.right, skip):
        if difference is not None:
            count += 1
            if options.shrink:
                difference = _shrink_on_fresh_servers(difference, options.left, options.right)
            before = 40 if options.shrink else 6
            print(
                format_difference(difference, (options.left, options.right), before),
                end="\n\n",
                flush=True,
            )
    seeds = options.seeds
    print(f"seeds {seeds.start}:{seeds.stop} x {options.steps} steps: {count} differences")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
