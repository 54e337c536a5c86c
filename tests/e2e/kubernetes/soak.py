"""Checks that members keep their leader and stop growing under steady churn.

A client rewrites Leases, pods and ConfigMaps through kube-apiserver, which compacts every minute.
The peaks of memory and file size in the last quarter of the run are compared with those of the
quarter before. To reach the members from another terminal, take the process ID that the run prints:

    nsenter --target PID --user --net --preserve-credentials COMMAND
"""

import itertools
import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from tests.e2e.kubernetes import workload
from tests.e2e.kubernetes.apiserver import StoreAccess
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.process import Failure, step
from tests.e2e.kubernetes.workload import Ledger, Object
from tests.harness.clients.v3 import post_v3
from tests.harness.servers.growth import directory_bytes, find_growth
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import Server

MIB = 2**20

MINUTES_TO_JUDGE = 20
"""A shorter run is still filling the key history and the log in its second half."""

Client = Callable[[StoreAccess, threading.Event], None]


class Population(NamedTuple):
    """A fixed set of similar objects, which are rewritten in a cycle."""

    prefix: str
    make: Callable[[str], Object]
    count: int
    changes_per_second: int


POPULATIONS = (
    Population("node", workload.lease, 30, 3),
    Population("pod", workload.pod, 100, 1),
    Population("settings", lambda name: workload.config_map(name, 6000), 100, 4),
    Population("dashboard", lambda name: workload.config_map(name, 120_000), 30, 3),
)
"""Together they write 0.5 MB a second, which fills the key history and the log in minutes."""


class Sample(NamedTuple):
    """The state of one member at the end of a minute."""

    memory_bytes: int
    file_bytes: int
    """The peak of that minute. The files keep growing and shrinking by a third."""
    term: int


def run(plane: ControlPlane, minutes: int, clients: Mapping[str, Client]) -> None:
    """Runs the churn, and `clients` under their names. Raises Failure."""
    ledger = Ledger(plane.apiserver)
    with step("start"):
        plane.start()
    with step("create the objects"):
        for population in POPULATIONS:
            for number in range(population.count):
                ledger.create(population.make(f"{population.prefix}-{number}"))
    urls = ",".join(member.endpoint.client_url for member in plane.members)
    print(f"The members are at {urls}, in the network namespace of process {os.getpid()}.")

    stop = threading.Event()
    pool = ThreadPoolExecutor(1 + len(clients))
    tasks = [pool.submit(_churn, ledger, stop)]
    for name, client in clients.items():
        tasks.append(pool.submit(client, plane.store_access(name), stop))
    try:
        history = _observe(plane, minutes, tasks)
    finally:
        stop.set()
        pool.shutdown(wait=False)
    for task in tasks:
        task.result()

    objects = ledger.verify()
    print(f"{objects} objects are intact after {len(ledger.acknowledged)} acknowledged writes.")
    if minutes >= MINUTES_TO_JUDGE:
        for member, samples in zip(plane.members, zip(*history, strict=True), strict=True):
            check_growth(member.endpoint.name, samples)
        print("Memory and file size level off.")
    else:
        print(f"Growth is judged only in runs of {MINUTES_TO_JUDGE} minutes or more.")
    _check_no_election(history)
    print("Passed, without an election.")


def _check_no_election(history: Sequence[Sequence[Sample]]) -> None:
    """It comes last: a busy machine can cause an election, and the other checks still matter."""
    for minute, samples in enumerate(history):
        if {sample.term for sample in samples} != {history[0][0].term}:
            raise Failure(f"there was an election in minute {minute}")


def check_growth(name: str, samples: Sequence[Sample]) -> None:
    """Raises Failure if a peak in the last quarter clearly exceeds that of the quarter before."""
    for field in ("memory_bytes", "file_bytes"):
        if growth := find_growth([getattr(sample, field) for sample in samples]):
            raise Failure(f"{field} of {name} {growth}")


def _churn(ledger: Ledger, stop: threading.Event) -> None:
    """Changes objects at a steady rate until `stop` is set."""
    schedule = []
    for population in POPULATIONS:
        numbers = itertools.cycle(range(population.count))
        schedule += [(population, numbers)] * population.changes_per_second
    due = time.monotonic()
    for population, numbers in itertools.cycle(schedule):
        due += 1 / len(schedule)
        if stop.wait(max(0, due - time.monotonic())):
            return
        name = f"{population.prefix}-{next(numbers)}"
        item = population.make(name)
        if item["kind"] == "Pod":
            ledger.delete("Pod", name)
            ledger.create(item)
        elif item["kind"] == "Lease":
            ledger.renew(item)
        else:
            ledger.update(item)


def _observe(
    plane: ControlPlane, minutes: int, tasks: Sequence[Future[None]]
) -> list[list[Sample]]:
    """Prints and returns a sample of each member for each minute."""
    started = time.monotonic()
    history: list[list[Sample]] = []
    for minute in range(minutes + 1):
        peaks = [_file_bytes(member) for member in plane.members]
        while time.monotonic() < started + 60 * minute:
            time.sleep(1)
            peaks = list(map(max, peaks, map(_file_bytes, plane.members), strict=False))
            plane.check()
            for task in tasks:
                if task.done():
                    task.result()  # This raises the task's exception.
        samples = list(map(_sample, plane.members, peaks, strict=False))
        history.append(samples)
        columns = (
            f"{member.endpoint.name}: memory {sample.memory_bytes / MIB:3.0f} MiB,"
            f" files {sample.file_bytes / MIB:3.0f} MiB, term {sample.term}"
            for member, sample in zip(plane.members, samples, strict=True)
        )
        print(f"minute {minute:2}", *columns, sep=" | ", flush=True)
    return history


def _file_bytes(member: Server) -> int:
    return directory_bytes(member.directory / "data")


def _sample(member: Server, file_bytes: int) -> Sample:
    return Sample(
        memory_bytes=memory_bytes(member),
        file_bytes=file_bytes,
        term=int(post_v3(member, "maintenance/status")["raftTerm"]),
    )
