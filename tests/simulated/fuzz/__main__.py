"""Fuzzes for a given time: `python -m tests.simulated.fuzz --seconds 600 --target http`."""

from __future__ import annotations

import argparse
import resource
import secrets
import time

from tests.simulated.fuzz.target import Target, execute
from tests.simulated.fuzz.targets import TARGETS

EXAMPLES_PER_BATCH = 500
ADDRESS_SPACE_BYTES = 2 << 30
"""An input that makes the process allocate more than this fails."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.simulated.fuzz", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60.0, help="how long to fuzz each target")
    parser.add_argument("--target", choices=sorted(TARGETS), action="append")
    parser.add_argument("--seed", type=int, help="seed of the first batch (default: random)")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE_BYTES, ADDRESS_SPACE_BYTES))
    seed = secrets.randbits(32) if options.seed is None else options.seed
    print(f"first seed {seed}", flush=True)
    for name in options.target or TARGETS:
        _report(TARGETS[name], options.seconds, seed)


def _report(target: Target, seconds: float, seed: int) -> None:
    """Fuzzes one target for `seconds`, and prints the number of executions and the peak memory."""
    start = time.monotonic()
    executed = 0
    while time.monotonic() - start < seconds:
        executed += execute(target, EXAMPLES_PER_BATCH, seed=seed)
        seed += 1
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    print(f"{target.name:15} {executed:9} executions, peak memory {peak} MiB", flush=True)


if __name__ == "__main__":
    main()
