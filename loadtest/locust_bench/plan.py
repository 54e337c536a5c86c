"""Lists the servers and the loads of the Locust benchmark, and the order of its runs."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product

from loadtest.cases.mix import LOCUSTFILE
from loadtest.servers import VARD, Server
from vard_http import __version__

APIS = {"v2": "v2 API", "v3": "v3 JSON gateway"}
"""Maps the values of Locust's `--api` to their titles."""


@dataclass(frozen=True)
class Load:
    """One kind of users, which exists for each API."""

    name: str
    locustfile: str

    def row(self, api: str) -> str:
        """Returns the name under which the results are stored."""
        return f"{api}-{self.name}"


CAPACITY = Load("capacity", "loadtest/locust_bench/capacity_users.py")
LATENCY = Load("latency", LOCUSTFILE)


def watch_row(api: str) -> str:
    """Returns the row that has the age of a change when a watcher of LATENCY receives it."""
    return f"{api}-watch"


@dataclass(frozen=True)
class Contender:
    """A server with its flags. `label` stands for it in file names and selects its colour."""

    label: str
    server: Server
    flags: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.server.name


def contenders(reference: Server) -> list[Contender]:
    """Returns both HTTP servers of this checkout, and the reference."""
    aiohttp = replace(VARD, name=f"{VARD.name} {__version__} (aiohttp)")
    builtin = replace(VARD, name=f"{VARD.name} {__version__} (built-in listener)")
    return [
        Contender("aiohttp", aiohttp, ("--http-server=aiohttp",)),
        Contender("builtin", builtin, ("--http-server=builtin",)),
        Contender("etcd", reference),
    ]


@dataclass(frozen=True)
class Step:
    """One run of Locust, on a new cluster."""

    round: int
    sync_ms: float
    api: str
    load: Load
    contender: Contender

    @property
    def row(self) -> str:
        return self.load.row(self.api)

    @property
    def title(self) -> str:
        load = f"{self.api} {self.load.name} with {disk_title(self.sync_ms)}"
        return f"{self.contender.name}, {load}, round {self.round}"

    @property
    def report_name(self) -> str:
        """The file name of Locust's report."""
        return f"{self.contender.label}-{disk_label(self.sync_ms)}-{self.row}-{self.round}.html"


@dataclass(frozen=True)
class Plan:
    """Describes one invocation of the benchmark. `disks` has the delays of syncs in ms."""

    contenders: Sequence[Contender]
    disks: Sequence[float]
    rounds: int
    seconds: int
    users: int
    members: int

    @property
    def reference(self) -> Contender:
        """The last contender, with which each of the others is compared."""
        return self.contenders[-1]

    def steps(self) -> Iterator[Step]:
        """Yields all steps. The servers take turns, in reverse order every other round."""
        # In second place, the reference runs directly before or after each of two others.
        first, *others = self.contenders[:-1]
        order = [first, self.reference, *others]
        rounds = range(1, self.rounds + 1)
        for round, sync_ms, api, load in product(rounds, self.disks, APIS, (CAPACITY, LATENCY)):
            for contender in order if round % 2 else reversed(order):
                yield Step(round, sync_ms, api, load, contender)


def disk_label(sync_ms: float) -> str:
    """Returns what stands for a disk in file names."""
    return f"{sync_ms:g}ms" if sync_ms else "fast"


def disk_title(sync_ms: float) -> str:
    return f"syncs of {sync_ms:g} ms" if sync_ms else "the fast disk"
