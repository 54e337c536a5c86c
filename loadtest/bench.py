r"""Reproduces the options and output of verdi-raft's extraction/vard/bench.

    python -m loadtest.bench setup --service vard --keys 50 --cluster HOST:PORT,...
    python -m loadtest.bench bench --service vard --keys 50 --cluster HOST:PORT,... \
        --threads 8 --requests 100 --put-percentage 50

Without --cluster, it starts three local members of the service, writes the keys, and stops them
afterwards. With --cluster, --service has no effect, since both servers accept the same requests.
"""

import argparse
import random
import signal
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from typing import NamedTuple

from loadtest.client import FORM, RequestFailed
from loadtest.cluster import V2_FLAGS, Cluster, NoLeader, StartFailed, find_leader
from loadtest.servers import VARD, ServerMissing, reference

Address = tuple[str, int]

_PROGRESS_SECONDS = 5.0


class Sample(NamedTuple):
    """Records a request's thread, its end as a Unix time, and its latency in seconds."""

    thread: int
    time: float
    latency: float
    is_put: bool


class Client:
    """Uses one persistent connection. Its GETs are linearizable, as those of vard are."""

    def __init__(self, host: str, port: int) -> None:
        self._connection = HTTPConnection(host, port, timeout=30)

    def get(self, key: str) -> None:
        """Reads a key, which may be missing. Raises RequestFailed."""
        self._request("GET", f"/v2/keys/{key}?quorum=true", None, (200, 404))

    def put(self, key: str, value: str) -> None:
        """Writes a key. Raises RequestFailed."""
        self._request("PUT", f"/v2/keys/{key}", f"value={value}", (200, 201))

    def close(self) -> None:
        self._connection.close()

    def _request(self, method: str, target: str, body: str | None, wanted: Sequence[int]) -> None:
        try:
            self._connection.request(method, target, body, FORM if body is not None else {})
            response = self._connection.getresponse()
            text = response.read()
        except (OSError, HTTPException) as error:
            raise RequestFailed(f"{method} {target}: {error!r}") from error
        if response.status not in wanted:
            raise RequestFailed(f"{method} {target}: {response.status} {text[:200]!r}")


@dataclass
class Load:
    """Sends requests from several threads. `requests` is the total for all of them."""

    leader: Address
    requests: int
    threads: int
    keys: int
    put_percentage: int
    debug: bool = False
    samples: list[Sample] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    _interrupted: threading.Event = field(default_factory=threading.Event)

    def run(self) -> float:
        """Runs until all requests are done, or until Ctrl-C. Returns the elapsed seconds."""
        started = time.time()
        threads = [
            threading.Thread(target=self._thread, args=(n,), daemon=True)
            for n in range(self.threads)
        ]
        try:
            for number, thread in enumerate(threads):
                print(f"Starting thread {number}")
                thread.start()
            self._wait(threads)
        except KeyboardInterrupt:
            self._interrupted.set()
            self._wait(threads)
            print("Interrupted", file=sys.stderr)
        return time.time() - started

    def _wait(self, threads: Sequence[threading.Thread]) -> None:
        reported_at = time.monotonic()
        for thread in threads:
            while thread.ident is not None and thread.is_alive():
                thread.join(0.05)
                if time.monotonic() - reported_at > _PROGRESS_SECONDS:
                    reported_at = time.monotonic()
                    print(f"{len(self.samples)} of {self.requests} requests", file=sys.stderr)

    def _thread(self, number: int) -> None:
        rng = random.Random(number)
        client = Client(*self.leader)
        done = 0
        try:
            while len(self.samples) < self.requests and not self._interrupted.is_set():
                done += 1
                self.samples.append(self._request(client, number, rng, done))
                if self.debug:
                    print(f"Thread {number} Done with {done} requests")
        except RequestFailed as error:
            self.failures.append(f"thread {number}: {error}")
        finally:
            client.close()

    def _request(self, client: Client, number: int, rng: random.Random, nth: int) -> Sample:
        key = f"key{rng.randint(0, self.keys)}"
        is_put = rng.random() * 100 < self.put_percentage
        started = time.time()
        if is_put:
            client.put(key, str(nth))
        else:
            client.get(key)
        ended = time.time()
        return Sample(number, ended, ended - started, is_put)


def setup(leader: Address, keys: int) -> None:
    """Writes key0, key1 and so on. Raises RequestFailed."""
    client = Client(*leader)
    for number in range(keys):
        client.put(f"key{number}", f"value{number}")
    client.close()


def report(samples: Sequence[Sample], seconds: float) -> list[str]:
    """Returns the lines that vard's benchmark prints at its end."""
    lines = ["Requests:"]
    lines += [f"REQUEST: THREAD {s.thread} TIME {s.time} LATENCY {s.latency}" for s in samples]
    lines.append(f"Total time: {seconds:f}")
    for name, is_put in (("gets", False), ("puts", True)):
        chosen = [sample.latency for sample in samples if sample.is_put is is_put]
        average = sum(chosen) / len(chosen) if chosen else 0.0
        lines.append(f"{float(len(chosen)):f} {name}, avg = {average:f}")
    lines.append("Requests:")
    return lines


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs `setup` or `bench` and returns the exit status."""
    options = _parser().parse_args(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if options.cluster is not None:
            return _run_command(options, find_leader(options.cluster))
        server = VARD if options.service == "vard" else reference("etcd")
        with Cluster(server, flags=V2_FLAGS) as cluster:
            leader = find_leader(cluster.addresses)
            if options.command == "bench":
                setup(leader, options.keys)
            return _run_command(options, leader)
    except (RequestFailed, NoLeader, ServerMissing, StartFailed) as error:
        print(error, file=sys.stderr)
        return 1


def _run_command(options: argparse.Namespace, leader: Address) -> int:
    if options.command == "setup":
        setup(leader, options.keys)
        return 0
    load = Load(
        leader,
        options.requests,
        options.threads,
        options.keys,
        options.put_percentage,
        options.debug,
    )
    seconds = load.run()
    print("\n".join(report(load.samples, seconds)))
    for failure in load.failures:
        print(failure, file=sys.stderr)
    return 1 if load.failures else 0


def _addresses(text: str) -> list[Address]:
    pairs = [address.rpartition(":") for address in text.split(",")]
    if not all(host and port.isdigit() for host, _, port in pairs):
        raise argparse.ArgumentTypeError(f"not HOST:PORT,HOST:PORT,...: {text}")
    return [(host, int(port)) for host, _, port in pairs]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m loadtest.bench", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    commands = parser.add_subparsers(dest="command", required=True)
    for name, help in (("setup", "write the keys"), ("bench", "measure GETs and PUTs")):
        command = commands.add_parser(name, help=help)
        command.add_argument("--service", default="vard", choices=("vard", "etcd"))
        command.add_argument("--cluster", type=_addresses)
        command.add_argument("--keys", default=100, type=int)
    command.add_argument("--requests", default=1000, type=int, help="of all threads together")
    command.add_argument("--threads", default=50, type=int)
    command.add_argument("--put-percentage", default=50, type=int)
    command.add_argument("--debug", action="store_true")
    return parser


if __name__ == "__main__":
    sys.exit(main())
