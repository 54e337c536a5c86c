"""`vardctl bench`, which measures a cluster under v2 writes and reads."""

import asyncio
import contextlib
import posixpath
import random
import secrets
import signal
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count, cycle, islice
from typing import Final

import click

from vard_http._vardctl.api import reject_api_flag
from vard_http._vardctl.commands.monitoring.bench_report import (
    Results,
    build_report,
    format_report,
)
from vard_http._vardctl.goflags import GO_DURATION, GO_INT, GoCommand
from vard_http._vardctl.options import no_arguments, output_option
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo,
    echo_error,
    echo_json,
    spinner,
)
from vard_http._vardctl.session import V3, Session, pass_session
from vard_http.client import AsyncClient, ClientError, KeyNotFound, Result
from vard_http.client import keys as calls
from vard_http.client.requests import Call, clean_key

_DEFAULT_DURATION_SECONDS: Final = 10.0

_DIRECTORY_TTL_SECONDS: Final = 24 * 3600
"""After this time the cluster removes the keys that a killed run left behind."""


@dataclass(frozen=True)
class Load:
    """Describes the workload.

    `shares` weights each kind of request, and all keys are in `directory`.

    The run ends after `requests` requests or after `seconds`, whichever is set and comes first.
    """

    shares: Mapping[str, float]
    connections: int
    keys: int
    value: str
    directory: str
    requests: int | None
    seconds: float | None

    def call(self, kind: str, number: int) -> Call[Result]:
        """Returns the request of this kind for the key with this number."""
        key = f"{self.directory}/{number:06}"
        if kind == "write":
            return calls.set(key, self.value)
        return calls.get(key, quorum=kind == "quorum read")


@click.command(cls=GoCommand)
@click.option(
    "--connections",
    "-c",
    type=GO_INT,
    metavar="N",
    default=16,
    show_default=True,
    help="Number of concurrent requests.",
)
@click.option(
    "--requests",
    "-n",
    type=GO_INT,
    metavar="N",
    help="Stop after this many requests. [default: no limit]",
)
@click.option(
    "--duration",
    "-d",
    type=GO_DURATION,
    metavar="DURATION",
    help="Stop after this time. [default: 10s without --requests]",
)
@click.option(
    "--writes", type=float, metavar="SHARE", default=50, show_default=True, help="Weight of PUTs."
)
@click.option(
    "--reads",
    type=float,
    metavar="SHARE",
    default=50,
    show_default=True,
    help="Weight of GETs from the member's local state.",
)
@click.option(
    "--quorum-reads",
    type=float,
    metavar="SHARE",
    default=0,
    show_default=True,
    help="Weight of linearizable GETs (quorum=true).",
)
@click.option(
    "--value-size",
    type=GO_INT,
    metavar="BYTES",
    default=128,
    show_default=True,
    help="Size of each value.",
)
@click.option(
    "--keys",
    type=GO_INT,
    metavar="N",
    default=1000,
    show_default=True,
    help="Number of distinct keys.",
)
@click.option(
    "--prefix",
    metavar="KEY",
    default="/vardctl-bench",
    show_default=True,
    help="Directory for the keys. It gets a random suffix and is removed afterwards.",
)
@output_option
@no_arguments
@pass_session
def bench(
    session: Session,
    connections: int,
    requests: int | None,
    duration: float | None,
    writes: float,
    reads: float,
    quorum_reads: float,
    value_size: int,
    keys: int,
    prefix: str,
    output: str | None,
) -> int:
    """Measure throughput and latency with a mix of v2 writes and reads.

    The connections are spread over all members, or with --no-sync before `bench` over the given
    endpoints. All keys are written once before the measurement starts. Ctrl-C stops early and
    prints the results so far. The exit status is 1 if a request failed.
    """
    reject_api_flag("this command measures the v2 API", V3)
    for name, value, minimum in (
        ("--connections", connections, 1),
        ("--keys", keys, 1),
        ("--value-size", value_size, 0),
        ("--requests", requests, 1),
        ("--duration", duration, 0.001),
    ):
        if value is not None and value < minimum:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{name} must be at least {minimum:g}")
    shares = {"write": writes, "read": reads, "quorum read": quorum_reads}
    shares = {kind: share for kind, share in shares.items() if share > 0}
    if not shares:
        raise command_error(
            ExitCode.BAD_ARGUMENTS, "one of --writes, --reads and --quorum-reads must be > 0"
        )
    try:
        directory = clean_key(f"{prefix.strip('/')}-{secrets.token_hex(4)}")
    except ValueError as error:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"--prefix: {error}") from error
    seconds = _DEFAULT_DURATION_SECONDS if requests is None and duration is None else duration
    load = Load(shares, connections, keys, "x" * value_size, directory, requests, seconds)
    targets = _reachable_endpoints(session)
    with spinner("writing the keys, then measuring"):
        results = asyncio.run(_run(session, load, targets))
    report = build_report(results, connections=connections, keys=keys, value_size=value_size)
    if session.wants_json(output):
        echo_json(report, indent=2)
    else:
        echo(format_report(report))
    return 1 if results.errors else 0


def _reachable_endpoints(session: Session) -> list[str]:
    """Returns the client URLs that respond. Raises CommandError if there are none."""
    targets = []
    with session.synced_client(probe=True) as client:
        for url in client.endpoints:
            try:
                client.request("GET", "/version", endpoint=url)
                targets.append(url)
            except ClientError as error:
                echo_error(f"skipping {url}: {error}")
    if not targets:
        raise command_error(
            ExitCode.BAD_CONNECTION, f"no member responds at {', '.join(session.endpoints)}"
        )
    return targets


async def _run(session: Session, load: Load, targets: Sequence[str]) -> Results:
    """Writes all keys, then generates the load and measures it."""
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, stop.set)
    results = Results(targets, load.shares)
    async with contextlib.AsyncExitStack() as stack:
        workers = []
        for url in islice(cycle(targets), load.connections):
            client = await stack.enter_async_context(session.at(url).new_client(AsyncClient))
            workers.append(Worker(client, url, load, stop))
        await stack.enter_async_context(_temporary_directory(workers[0].client, load.directory))
        key_numbers = iter(range(load.keys))
        errors = await asyncio.gather(*(worker.fill(key_numbers) for worker in workers))
        for error in errors:
            if error:
                raise error
        # The first workers are connected to one member each.
        await asyncio.gather(*(worker.wait_for_keys() for worker in workers[: len(targets)]))
        request_numbers = count() if load.requests is None else iter(range(load.requests))
        if load.seconds is not None:
            asyncio.get_running_loop().call_later(load.seconds, stop.set)
        started = time.perf_counter()
        cpu_before = time.process_time()
        await asyncio.gather(*(worker.measure(request_numbers, results) for worker in workers))
        results.seconds = time.perf_counter() - started
        results.cpu_seconds = time.process_time() - cpu_before
    return results


@dataclass
class Worker:
    """Sends requests over one connection to `url`. Workers split the work by sharing iterators."""

    client: AsyncClient
    url: str
    load: Load
    stop: asyncio.Event

    async def _send(self, kind: str, number: int) -> None:
        await self.client.call(replace(self.load.call(kind, number), endpoint=self.url))

    async def fill(self, numbers: Iterator[int]) -> ClientError | None:
        """Writes the keys with these numbers. An error stops all workers and is returned."""
        while not self.stop.is_set() and (number := next(numbers, None)) is not None:
            try:
                await self._send("write", number)
            except ClientError as error:
                self.stop.set()
                return error
        return None

    async def wait_for_keys(self) -> None:
        """Waits until the member has applied all keys, which a local read could otherwise miss."""
        if not self.stop.is_set():
            await self._send("quorum read", 0)

    async def measure(self, request_numbers: Iterator[int], results: Results) -> None:
        """Sends random requests one at a time, until it is stopped or the numbers run out."""
        kinds = list(self.load.shares)
        weights = list(self.load.shares.values())
        while not self.stop.is_set() and next(request_numbers, None) is not None:
            (kind,) = random.choices(kinds, weights)
            started = time.perf_counter()
            try:
                await self._send(kind, random.randrange(self.load.keys))
            except ClientError as error:
                results.add_failure(kind, str(error))
            else:
                results.latencies[kind].append(time.perf_counter() - started)


@contextlib.asynccontextmanager
async def _temporary_directory(client: AsyncClient, directory: str) -> AsyncIterator[None]:
    """Creates `directory`, and afterwards removes it and any parents that were created with it."""
    new_parents = []
    parent = posixpath.dirname(directory)
    while parent != "/":
        try:
            await client.get(parent, quorum=True)
        except KeyNotFound:
            new_parents.append(parent)
            parent = posixpath.dirname(parent)
        else:
            break
    await client.make_directory(directory, ttl=_DIRECTORY_TTL_SECONDS)
    try:
        yield
    finally:
        try:
            await client.call(calls.delete(directory, recursive=True).repeatable())
        except KeyNotFound:
            pass  # an earlier attempt removed it, and its response was lost
        except ClientError as error:
            echo_error(f"{directory} was not removed and expires within a day: {error}")
        for parent in new_parents:
            with contextlib.suppress(ClientError):  # another client has put keys into it
                await client.delete(parent, dir=True)
