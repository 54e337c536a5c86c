"""`vardctl bench` puts a load of v2 writes and reads on a cluster, and measures it."""

import asyncio
import contextlib
import json
import posixpath
import random
import secrets
import signal
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count, cycle
from typing import Final

from vard_http.client import AsyncClient, ClientError, KeyNotFound, Result
from vard_http.client import keys as calls
from vard_http.client.requests import Call, clean_key
from vard_http.ctl.bench_report import Results, build_report, format_report
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error, spinner
from vard_http.ctl.options import go_command
from vard_http.ctl.session import Session

_DEFAULT_SECONDS: Final = 10.0

_DIRECTORY_TTL_SECONDS: Final = 24 * 3600
"""After this time the cluster removes the keys that a killed run left behind."""


@dataclass(frozen=True)
class Load:
    """`shares` has the weight of each kind of request; all keys are in `directory`.

    The run ends after `requests` or after `seconds`, whichever is given and comes first.
    """

    shares: Mapping[str, float]
    connections: int
    keys: int
    value: str
    directory: str
    requests: int | None
    seconds: float | None

    def call(self, kind: str, number: int) -> Call[Result]:
        key = f"{self.directory}/{number:06}"
        if kind == "write":
            return calls.set(key, self.value)
        return calls.get(key, quorum=kind == "quorum read")


@go_command("bench")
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
    """Measure what the cluster can do, with a load of v2 writes and reads.

    The connections are spread over all members; with --no-sync before `bench`, over the endpoints
    given. All keys are written once before the clock starts. Ctrl-C ends it early, with the figures
    so far. The exit status is 1 if a request failed.
    """
    for name, given, least in (
        ("--connections", connections, 1),
        ("--keys", keys, 1),
        ("--value-size", value_size, 0),
        ("--requests", requests, 1),
        ("--duration", duration, 0.001),
    ):
        if given is not None and given < least:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{name} must be at least {least:g}")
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
    seconds = _DEFAULT_SECONDS if requests is None and duration is None else duration
    load = Load(shares, connections, keys, "x" * value_size, directory, requests, seconds)
    targets = _targets(session)
    with spinner("writing the keys, then measuring"):
        results = asyncio.run(_run(session, load, targets))
    report = build_report(results, connections=connections, keys=keys, value_size=value_size)
    as_json = (output or session.options.output) == "json"
    echo(json.dumps(report, indent=2) if as_json else format_report(report))
    return int(bool(results.errors))


def _targets(session: Session) -> list[str]:
    """Return the client URLs at which a member answers. Raises Failed if there are none."""
    targets = []
    with session.cluster as client:
        for url in client.endpoints:
            try:
                client.request("GET", "/version", endpoint=url)
                targets.append(url)
            except ClientError as error:
                echo_error(f"{url} is left out: {error}")
    if not targets:
        raise command_error(
            ExitCode.BAD_CONNECTION, f"nobody answers at {', '.join(session.endpoints)}"
        )
    return targets


async def _run(session: Session, load: Load, targets: Sequence[str]) -> Results:
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, stop.set)
    results = Results(targets, load.shares)
    async with contextlib.AsyncExitStack() as stack:
        workers = [
            Worker(
                await stack.enter_async_context(session.new_client(AsyncClient)), url, load, stop
            )
            for _, url in zip(range(load.connections), cycle(targets))
        ]
        await stack.enter_async_context(_own_directory(workers[0].client, load.directory))
        numbers = iter(range(load.keys))
        outcomes = await asyncio.gather(*(one.fill(numbers) for one in workers))
        if error := next(filter(None, outcomes), None):
            raise error
        await asyncio.gather(*(one.wait_for_keys() for one in workers[: len(targets)]))
        tickets = count() if load.requests is None else iter(range(load.requests))
        if load.seconds is not None:
            asyncio.get_running_loop().call_later(load.seconds, stop.set)
        started, cpu_before = time.perf_counter(), time.process_time()
        await asyncio.gather(*(one.measure(tickets, results) for one in workers))
        results.seconds = time.perf_counter() - started
        results.cpu_seconds = time.process_time() - cpu_before
    return results


@dataclass
class Worker:
    """One connection to the member at `url`. Workers share the iterators that they are given."""

    client: AsyncClient
    url: str
    load: Load
    stop: asyncio.Event

    async def _send(self, kind: str, number: int) -> None:
        await self.client.call(replace(self.load.call(kind, number), endpoint=self.url))

    async def fill(self, numbers: Iterator[int]) -> ClientError | None:
        """Write keys; a failure stops all workers and is returned."""
        while not self.stop.is_set() and (number := next(numbers, None)) is not None:
            try:
                await self._send("write", number)
            except ClientError as error:
                self.stop.set()
                return error
        return None

    async def wait_for_keys(self) -> None:
        """Wait until the member has applied all keys, which a plain read could otherwise miss."""
        if not self.stop.is_set():
            await self._send("quorum read", 0)

    async def measure(self, tickets: Iterator[int], results: Results) -> None:
        """Send one request for each ticket, one at a time."""
        kinds, weights = list(self.load.shares), list(self.load.shares.values())
        while not self.stop.is_set() and next(tickets, None) is not None:
            (kind,) = random.choices(kinds, weights)
            started = time.perf_counter()
            try:
                await self._send(kind, random.randrange(self.load.keys))
            except ClientError as error:
                results.add_failure(kind, str(error))
            else:
                results.latencies[kind].append(time.perf_counter() - started)


@contextlib.asynccontextmanager
async def _own_directory(client: AsyncClient, directory: str) -> AsyncIterator[None]:
    """Create `directory`; at the end remove it, and the parents that it created."""
    new_parents, parent = [], directory
    while (parent := posixpath.dirname(parent)) != "/":
        with contextlib.suppress(KeyNotFound):
            await client.get(parent, quorum=True)
            break
        new_parents.append(parent)
    await client.make_directory(directory, ttl=_DIRECTORY_TTL_SECONDS)
    try:
        yield
    finally:
        try:
            await client.call(calls.delete(directory, recursive=True).repeatable())
        except KeyNotFound:
            pass  # an earlier attempt removed it, and its response was lost
        except ClientError as error:
            echo_error(f"{directory} is still there, for a day at most: {error}")
        for parent in new_parents:
            with contextlib.suppress(ClientError):  # somebody else uses it by now
                await client.delete(parent, dir=True)
