"""Random requests to the v3 API of two servers, whose answers must be equal.

`python -m tests.conformance.v3differential --seeds 0:500 --steps 200` prints the first difference
of each seed and exits with 1 if there is one; `--shrink` first looks for the few steps it needs.
etcd against etcd must show no difference: each one of a run against vard is then real.

Ids of the cluster and of members, and terms, are left out. Of watches, what each watcher got is
compared: etcd divides events into responses by the moment.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import json
import queue
import re
import socket
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Final, NamedTuple

from tests.conformance.differential import parse_seeds
from tests.conformance.shrink import shrink
from tests.conformance.v3generator import LEASES, PATHS, WATCH, Step, generate
from tests.conformance.v3golden import TIMEOUT_SECONDS, Client, Stream, equal
from tests.harness.processes import Kind, start_server
from tests.harness.timeouts import PATIENCE, with_load

Json = Any

QUIET_SECONDS: Final = 0.03
"""After so many seconds without an event none is expected."""

WATCHER_SYNC_SECONDS: Final = 0.25
"""etcd looks every 0.1 s for watchers that want the past; a compaction must not be earlier."""

_IDENTITY: Final = re.compile(r'((?:cluster_id|member_id|raft_term)\\*": ?\\*")\d+')
_REMAINING: Final = re.compile(r'("TTL\\*": ?\\*")\d+')
_REVISION: Final = re.compile(r'"revision\\*": ?\\*"(\d+)')
_MALFORMED: Final = re.compile("invalid character|unexpected (EOF|end)")
_RELATIVE: Final = re.compile(r"@([-+]\d+)")
_FIRST_MARKER: Final = 1000
"""Ids of watches from here on mark the end of a step; the generator uses none of them."""


class Difference(NamedTuple):
    """The first step of a seed to which the servers answered differently, and those before it."""

    seed: int
    step: Step
    what: str
    left: Json
    right: Json
    done: Sequence[Step]

    def __str__(self) -> str:
        steps = [f"  {step.via} {step.category} {step.text}" for step in self.done[-12:]]
        answers = [f"  {json.dumps(answer)[:1500]}" for answer in (self.left, self.right)]
        head = f"seed {self.seed}, step {len(self.done)}: {self.what}: {self.step.category}"
        return "\n".join([head, *steps, *answers])


class _GatewayWatch:
    """A watch through the gateway; as Stream, but its requests are all sent at first."""

    def __init__(self, port: int, text: str) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
        self._connection.request("POST", "/v3/watch", text)
        self._lines: queue.Queue[Json] = queue.Queue()
        response = self._connection.getresponse()
        assert self._connection.sock is not None
        self._connection.sock.settimeout(None)
        self._reader = threading.Thread(target=self._read, args=[response], daemon=True)
        self._reader.start()

    def _read(self, response: http.client.HTTPResponse) -> None:
        try:
            for line in response:
                self._lines.put(json.loads(line)["result"])
        except (OSError, ValueError, http.client.HTTPException):
            """The stream was cancelled."""

    def receive(self, timeout: float) -> Json:
        return self._lines.get(timeout=timeout)

    def cancel(self) -> None:
        if self._connection.sock is not None:
            self._connection.sock.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._connection.close()


class _Side:
    """One of the two servers, with the watches open on it."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._markers = itertools.count(_FIRST_MARKER)
        self.compacted = 0
        self._streams: dict[int, Stream | _GatewayWatch] = {}
        self.watched: dict[tuple[int, str], list[Json]] = defaultdict(list)
        """What each watcher got, by its stream and number."""

    def call(self, step: Step, text: str) -> Json:
        if step.category.endswith("KeepAlive") and step.via == "grpc":
            stream = Stream(self._client.channel, {"method": step.category})
            stream.send(json.loads(text))
            return stream.act({"action": "half_close", "expect": 2})
        if step.via == "grpc":
            return self._client.grpc({"method": step.category, "message": json.loads(text)})
        path = f"/v3/{PATHS[step.category]}"
        return self._client.http({"method": "POST", "path": path, "body": text, "headers": {}})

    def watch(self, step: Step, text: str) -> None:
        """Send a request; a watch that is created behind it tells when it is carried out."""
        assert step.stream is not None
        marker = str(next(self._markers))
        barrier = {"create_request": {"key": "bWFya2Vy", "watch_id": marker}}
        number = step.stream
        if step.via == "http":
            number += len(self._streams)
            self._streams[number] = _GatewayWatch(self._client.port, text + json.dumps(barrier))
        else:
            if number not in self._streams:
                self._streams[number] = Stream(self._client.channel, {"method": WATCH})
            stream = self._streams[number]
            assert isinstance(stream, Stream)
            stream.send(json.loads(text))
            stream.send(barrier)
        while self._take(number, PATIENCE) != marker:
            pass

    def _take(self, number: int, timeout: float) -> str:
        """Take in the next message of a stream; return its watch id. Raises queue.Empty."""
        message = self._streams[number].receive(timeout)
        watch_id = message.pop("watch_id", "0")
        watcher = self.watched[number, watch_id]
        if "events" in message:
            watcher.extend(event for event in message["events"] if not self._may_be_lost(event))
        else:
            watcher.append(json.loads(_IDENTITY.sub(r"\1", json.dumps(message))))
        return watch_id

    def _may_be_lost(self, event: Json) -> bool:
        """etcd before 3.4.34 loses the deletions of the revision that it has compacted at."""
        return event.get("type") == "DELETE" and int(event["kv"]["mod_revision"]) == self.compacted

    def take_all(self) -> None:
        """Take in what has come, until nothing comes for a while."""
        for number in self._streams:
            try:
                while True:
                    self._take(number, QUIET_SECONDS if not number else 0.001)
            except queue.Empty:
                continue

    def end_watches(self) -> None:
        for stream in self._streams.values():
            stream.cancel()
        self._streams.clear()
        self.watched.clear()


class Pair:
    """Two servers in equal states."""

    def __init__(self, left: Kind, right: Kind) -> None:
        with ExitStack() as stack:
            self._sides = []
            for kind in (left, right):
                client = Client(stack.enter_context(start_server(kind)))
                stack.callback(client.close)
                self._sides.append(_Side(client))
                stack.callback(self._sides[-1].end_watches)
            self._stack = stack.pop_all()
        self._revision = 1
        self._past_since = 0.0
        """When a watcher last asked for the past."""
        for _ in range(30):  # a past, so that a seed's steps mean here what they mean later
            self._do(Step("etcdserverpb.KV/Put", '{"key": "YQ=="}', "grpc"))

    def close(self) -> None:
        self._stack.close()

    def run(self, seed: int, steps: Iterable[Step]) -> Difference | None:
        """The first difference. After one the pair is of no more use."""
        done: list[Step] = []
        for step in [*_cleanup_steps(), *steps]:
            done.append(step)
            found = self._do(step)
            if found is not None:
                return Difference(seed, step, *found, done)
        found = self._settle()
        for side in self._sides:
            side.end_watches()
        return None if found is None else Difference(seed, step, *found, done)

    def _do(self, step: Step) -> tuple[str, Json, Json] | None:
        text = _RELATIVE.sub(lambda match: str(self._revision + int(match[1])), step.text)
        if step.stream is not None:
            # What etcd has not sent yet when a watch is cancelled is not sent any more.
            found = self._settle() if "cancel_request" in text else None
            for side in self._sides:
                side.watch(step, text)
            self._past_since = time.monotonic()
            return found
        if step.category.endswith("Compact"):
            time.sleep(max(0, self._past_since + WATCHER_SYNC_SECONDS - time.monotonic()))
            if (found := self._settle()) is not None:
                return found
        left, right = (self._comparable(step, side.call(step, text)) for side in self._sides)
        revision = _REVISION.search(json.dumps(left))
        if step.category.endswith("Compact") and revision is not None:
            asked = re.search(r"\d+", text)
            for side in self._sides:
                side.compacted = int(asked[0]) if asked else 0
        if revision is not None:
            self._revision = int(revision[1])
        how = "unordered" if step.category.endswith("TimeToLive") else ""
        return None if equal(left, right, how) else ("answers differ", left, right)

    def _comparable(self, step: Step, answer: Json) -> Json:
        if step.category.endswith("KeepAlive") and "body" in answer:
            # Now and then etcd's gateway leaves a second message of one body without an answer.
            answer = {**answer, "body": "".join(answer["body"].partition("\n")[:2])}
        if _MALFORMED.search(answer.get("body", "")):
            return {**answer, "body": '"malformed"'}  # where and why is told otherwise
        text = _IDENTITY.sub(r"\1", json.dumps(answer))
        if step.category.endswith("TimeToLive"):
            text = _REMAINING.sub(r"\1", text)
        return json.loads(text)

    def _settle(self) -> tuple[str, Json, Json] | None:
        """Wait until the watchers of both have got the same."""
        deadline = time.monotonic() + with_load(2.0)
        while True:
            for side in self._sides:
                side.take_all()
            left, right = (side.watched for side in self._sides)
            if left == right:
                return None
            for which in {*left, *right}:
                ours, theirs = left[which], right[which]
                late = time.monotonic() > deadline and ours != theirs
                if late or any(one != other for one, other in zip(ours, theirs, strict=False)):
                    return f"watcher {which} got other events", ours, theirs


def _cleanup_steps() -> Iterator[Step]:
    """What ends all keys and leases of the seed before."""
    yield Step("etcdserverpb.KV/DeleteRange", '{"key": "AA==", "range_end": "AA=="}', "grpc")
    for lease in LEASES:
        yield Step("etcdserverpb.Lease/LeaseRevoke", json.dumps({"ID": str(lease)}), "grpc")


def compare(seeds: range, steps: int, left: Kind, right: Kind) -> Iterator[Difference | None]:
    """For each seed its first difference or None. Only a difference costs a new pair of servers."""
    pair: Pair | None = None
    try:
        for seed in seeds:
            pair = pair or Pair(left, right)
            difference = pair.run(seed, generate(seed, steps))
            if difference is not None:
                pair.close()
                pair = None
            yield difference
    finally:
        if pair is not None:
            pair.close()


def replay_on_fresh_servers(
    seed: int, left: Kind, right: Kind
) -> Callable[[Sequence[Step]], Difference | None]:
    """Does steps to servers that are new each time."""

    def replay(steps: Sequence[Step]) -> Difference | None:
        pair = Pair(left, right)
        try:
            return pair.run(seed, steps)
        finally:
            pair.close()

    return replay


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.conformance.v3differential")
    parser.add_argument("--seeds", type=parse_seeds, default=range(20), help="A:B, or one seed")
    parser.add_argument("--steps", type=int, default=200)
    parser.add_argument("--left", choices=("etcd", "vard"), default="etcd")
    parser.add_argument("--right", choices=("etcd", "vard"), default="vard")
    parser.add_argument("--shrink", action="store_true", help="look for fewer steps (slow)")
    options = parser.parse_args()
    count = 0
    for found in compare(options.seeds, options.steps, options.left, options.right):
        if found is not None:
            count += 1
            if options.shrink:
                found = shrink(
                    found, replay_on_fresh_servers(found.seed, options.left, options.right)
                )
            print(found, end="\n\n", flush=True)
    seeds = options.seeds
    print(f"seeds {seeds.start}:{seeds.stop} x {options.steps} steps: {count} differences")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
