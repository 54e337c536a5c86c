"""Checks that fairness does not slow down ordinary loads, which it generates from seeds.

Each load runs in turn on a cluster with fairness and on one without. The exit status is 1 if a
request fails only with fairness, or if the p90 exceeds the allowed ratio by more than the noise.
"""

import argparse
import threading
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from statistics import median
from typing import Self

from loadtest.cases.v3 import FLAGS
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.conditions import Conditions, slow_cluster
from loadtest.options import positive_float, positive_int
from loadtest.servers import VARD
from loadtest.watchers import raise_file_limit
from loadtest.workloads import CellResult, workloads

MAX_RATIO = 1.25

_APIS = ("grpc", "json", "v2")
_ADDRESSES = (1, 100, 3, 10)
_SYNC_MS = (0, 2, 10, 25, 100)
_ROUND_TRIP_MS = (0, 2, 10, 50)
_UTILIZATIONS = (0.3, 0.5, 0.7, 0.7)
_CAPACITY_SECONDS = 2.0

_HEADER = """\
| seed | API | addresses | sync ms | RTT ms | requests/s | errors | p90 ms with | without | ratio |
| ---: | --- | ---: | --- | --- | --- | --- | ---: | ---: | ---: |"""


@dataclass(frozen=True)
class Load:
    """The delays change from the first to the second in the middle of each run."""

    api: str
    addresses: int
    sync_ms: Sequence[int]
    round_trip_ms: Sequence[int]
    utilization: float
    has_modest_client: bool = False

    @classmethod
    def generate(cls, seed: int) -> Self:
        """Any twelve consecutive seeds combine each API with each number of addresses."""
        rng = Random(seed)
        return cls(
            _APIS[seed % len(_APIS)],
            _ADDRESSES[seed % len(_ADDRESSES)],
            rng.sample(_SYNC_MS, 2),
            rng.sample(_ROUND_TRIP_MS, 2),
            rng.choice(_UTILIZATIONS),
        )

    def capacity(self, cluster: Cluster, conditions: Conditions) -> float:
        """Returns the rate of 1,000 requests in flight, in the slower half of the run."""
        rates = []
        for delays in zip(self.sync_ms, self.round_trip_ms, strict=True):
            conditions.set(*delays)
            result = self._send(cluster, 0, _CAPACITY_SECONDS)
            rates.append(result.operations / result.seconds)
        return min(rates)

    def run(
        self, cluster: Cluster, conditions: Conditions, rate: int, seconds: float
    ) -> CellResult:
        first, second = zip(self.sync_ms, self.round_trip_ms, strict=True)
        conditions.set(*first)
        change = threading.Timer(seconds / 2, conditions.set, second)
        change.start()
        try:
            return self._send(cluster, rate, seconds)
        finally:
            change.cancel()

    def _send(self, cluster: Cluster, rate: int, seconds: float) -> CellResult:
        flags = [f"-api={self.api}", f"-addresses={self.addresses}", f"-rate={rate}"]
        if self.has_modest_client:
            flags.append("-modest")
        return workloads().run("ordinary", cluster, seconds, flags)


def _compare(seed: int, rounds: int, seconds: float, *, modest: bool) -> bool:
    """Prints the row of one load, and returns whether it has passed."""
    load = replace(Load.generate(seed), has_modest_client=modest)
    flags = FLAGS + V2_FLAGS
    fair: list[CellResult] = []
    plain: list[CellResult] = []
    with (
        slow_cluster(VARD, flags, has_links=True) as with_fairness,
        slow_cluster(VARD, [*flags, "--enable-fairness=false"], has_links=True) as without,
    ):
        rate = round(load.utilization * load.capacity(*without))
        order = [(with_fairness, fair), (without, plain)]
        for _ in range(rounds):
            for setup, results in order:
                results.append(load.run(*setup, rate, seconds))
            order.reverse()
    fair_ms = [result.p90_ms for result in fair]
    plain_ms = [result.p90_ms for result in plain]
    noise_ms = max(plain_ms) - min(plain_ms)
    problems = []
    fair_errors = sum(result.errors for result in fair)
    plain_errors = sum(result.errors for result in plain)
    if (fair_errors and not plain_errors) or any(result.incorrect for result in fair):
        problems += [result.first_error for result in fair if result.first_error]
    if median(fair_ms) > MAX_RATIO * median(plain_ms) + noise_ms:
        problems.append("too slow")
    cells = (
        seed,
        load.api,
        load.addresses,
        " to ".join(map(str, load.sync_ms)),
        " to ".join(map(str, load.round_trip_ms)),
        f"{rate:,} ({load.utilization:.0%})",
        f"{fair_errors} / {plain_errors}",
        _spread(fair_ms),
        _spread(plain_ms),
        ", ".join([f"{median(fair_ms) / median(plain_ms):.2f}", *problems]),
    )
    print("|", " | ".join(map(str, cells)), "|", flush=True)
    return not problems


def _spread(values: Sequence[float]) -> str:
    return f"{median(values):.0f} ({min(values):.0f} to {max(values):.0f})"


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m loadtest ordinary", description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=range(12), help="default: 0 to 11")
    parser.add_argument("--rounds", default=3, type=positive_int, help="default: %(default)s")
    parser.add_argument("--seconds", default=5.0, type=positive_float, help="default: %(default)s")
    parser.add_argument(
        "--modest", action="store_true", help="add a client beside which the queue is short"
    )
    options = parser.parse_args(arguments)
    raise_file_limit()
    print(_HEADER)
    passed = [
        _compare(seed, options.rounds, options.seconds, modest=options.modest)
        for seed in options.seeds
    ]
    return 0 if all(passed) else 1
