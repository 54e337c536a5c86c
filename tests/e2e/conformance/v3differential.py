"""Sends the same random v3 requests to two servers, and compares the responses and events.

    python -m tests.e2e.conformance.v3differential --seeds 0:500 --steps 200

This prints the first difference of each seed, and exits with 1 if there is any. `--shrink` first
minimizes the steps. Running etcd against etcd must show no difference, which proves that a
difference against vard is real.

Cluster ids, member ids and terms are masked. Watches are compared by the events of each watcher,
because etcd's grouping of events into responses depends on timing.
"""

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

from tests.e2e.conformance.differential import parse_seeds
from tests.e2e.conformance.shrink import SHRINK_TIMEOUT_SECONDS, shrink
from tests.e2e.conformance.v3generator import LEASES, PATHS, WATCH, Step, generate
from tests.harness.clients.v3_golden import equal
from tests.harness.clients.v3_messages import Client, Stream
from tests.harness.servers.processes import Kind, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

Json = Any

QUIET_SECONDS: Final = 0.03
"""After this long without an event, no further event is expected."""

WATCHER_SYNC_SECONDS: Final = 0.25
"""etcd syncs its unsynced watchers every 0.1 s. A compaction must wait for that."""

IDENTITY_FIELDS: Final = re.compile(r'((?:cluster_id|member_id|raft_term)\\*": ?\\*")\d+')
_REMAINING: Final = re.compile(r'("TTL\\*": ?\\*")\d+')
_REVISION: Final = re.compile(r'"revision\\*": ?\\*"(\d+)')
_MALFORMED: Final = re.compile("invalid character|unexpected (EOF|end)")
_RELATIVE: Final = re.compile(r"@([-+]\d+)")
_FIRST_MARKER: Final = 1000
"""Watch ids from this one up mark the end of a step. The generator does not use them."""


class Difference(NamedTuple):
    """Describes the first step at which the servers differed. `done` lists the steps up to it."""

    seed: int
    step: Step
    what: str
    left: Json
    right: Json
    done: Sequence[Step]

    def __str__(self) -> str:
        steps = [f"  {step.via} {step.category} {step.text}" for step in self.done[-12:]]
        responses = [f"  {json.dumps(response)[:1500]}" for response in (self.left, self.right)]
        head = f"seed {self.seed}, step {len(self.done)}: {self.what}: {self.step.category}"
        return "\n".join([head, *steps, *responses])


class _GatewayWatch:
    """Reads a watch through the JSON gateway. Unlike `Stream`, it sends all requests up front."""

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
        except OSError, ValueError, http.client.HTTPException:
            return  # The stream was cancelled.

    def receive(self, timeout: float) -> Json:
        return self._lines.get(timeout=timeout)

    def cancel(self) -> None:
        if self._connection.sock is not None:
            self._connection.sock.shutdown(socket.SHUT_RDWR)
        self._reader.join()
        self._connection.close()


class _Side:
    """Holds one of the two servers and its open watches."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._markers = itertools.count(_FIRST_MARKER)
        self.compacted = 0
        self._streams: dict[int, Stream | _GatewayWatch] = {}
        self.watched: dict[tuple[int, str], list[Json]] = defaultdict(list)
        """Holds what each watcher has received, by stream number and watch id."""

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
        """Sends a watch request, and waits until a marker watch created after it is confirmed."""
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
        while self._take(number, TIMEOUT_SECONDS) != marker:
            pass

    def _take(self, number: int, timeout: float) -> str:
        """Records the next message of a stream and returns its watch id. Raises queue.Empty."""
        message = self._streams[number].receive(timeout)
        watch_id = message.pop("watch_id", "0")
        watcher = self.watched[number, watch_id]
        if "events" in message:
            watcher.extend(event for event in message["events"] if not self._may_be_lost(event))
        else:
            watcher.append(json.loads(IDENTITY_FIELDS.sub(r"\1", json.dumps(message))))
        return watch_id

    def _may_be_lost(self, event: Json) -> bool:
        """Returns whether etcd before 3.4.34 may lose the event: a delete at the compacted
        revision.
        """
        return event.get("type") == "DELETE" and int(event["kv"]["mod_revision"]) == self.compacted

    def take_all(self) -> None:
        """Records messages until all streams are quiet."""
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
    """Drives two servers that are in the same state."""

    def __init__(self, left: Kind, right: Kind, timeout: float = TIMEOUT_SECONDS) -> None:
        self._timeout = timeout
        """The watchers of both servers have this many seconds to receive the same events."""
        with ExitStack() as stack:
            self._sides = []
            for kind in (left, right):
                client = Client(stack.enter_context(start_server(kind)))
                stack.callback(client.close)
                self._sides.append(_Side(client))
                stack.callback(self._sides[-1].end_watches)
            self._stack = stack.pop_all()
        self._revision = 1
        self._last_watch_request = 0.0
        """Records when a watcher was last created, which may have started out unsynced."""
        # Create some history, so that relative revisions mean the same in the first seed as in
        # later ones.
        for _ in range(30):
            self._do(Step("etcdserverpb.KV/Put", '{"key": "YQ=="}', "grpc"))

    def close(self) -> None:
        self._stack.close()

    def run(self, seed: int, steps: Iterable[Step]) -> Difference | None:
        """Returns the first difference, if any. After one, the servers must be replaced."""
        done: list[Step] = []
        for step in [*_cleanup_steps(), *steps]:
            done.append(step)
            mismatch = self._do(step)
            if mismatch is not None:
                return Difference(seed, step, *mismatch, done)
        mismatch = self._compare_watches()
        for side in self._sides:
            side.end_watches()
        return None if mismatch is None else Difference(seed, step, *mismatch, done)

    def _do(self, step: Step) -> tuple[str, Json, Json] | None:
        text = _RELATIVE.sub(lambda match: str(self._revision + int(match[1])), step.text)
        if step.stream is not None:
            # etcd drops the events that it has not sent yet when a watch is cancelled.
            mismatch = self._compare_watches() if "cancel_request" in text else None
            for side in self._sides:
                side.watch(step, text)
            self._last_watch_request = time.monotonic()
            return mismatch
        if step.category.endswith("Compact"):
            time.sleep(max(0, self._last_watch_request + WATCHER_SYNC_SECONDS - time.monotonic()))
            if (mismatch := self._compare_watches()) is not None:
                return mismatch
        left, right = (self._comparable(step, side.call(step, text)) for side in self._sides)
        revision = _REVISION.search(json.dumps(left))
        if step.category.endswith("Compact") and revision is not None:
            requested = re.search(r"\d+", text)
            for side in self._sides:
                side.compacted = int(requested[0]) if requested else 0
        if revision is not None:
            self._revision = int(revision[1])
        mode = "unordered" if step.category.endswith("TimeToLive") else ""
        return None if equal(left, right, mode) else ("responses differ", left, right)

    def _comparable(self, step: Step, response: Json) -> Json:
        if step.category.endswith("KeepAlive") and "body" in response:
            # etcd's gateway sometimes does not respond to the second message of a body.
            response = {**response, "body": "".join(response["body"].partition("\n")[:2])}
        if _MALFORMED.search(response.get("body", "")):
            return {**response, "body": '"malformed"'}  # The wording of syntax errors differs.
        text = IDENTITY_FIELDS.sub(r"\1", json.dumps(response))
        if step.category.endswith("TimeToLive"):
            text = _REMAINING.sub(r"\1", text)
        return json.loads(text)

    def _compare_watches(self) -> tuple[str, Json, Json] | None:
        """Waits until both servers' watchers have the same events, or returns the difference."""
        deadline = time.monotonic() + self._timeout
        while True:
            for side in self._sides:
                side.take_all()
            left, right = (side.watched for side in self._sides)
            if left == right:
                return None
            for watcher in {*left, *right}:
                left_events = left[watcher]
                right_events = right[watcher]
                late = time.monotonic() > deadline and left_events != right_events
                if late or any(
                    one != other for one, other in zip(left_events, right_events, strict=False)
                ):
                    return f"watcher {watcher} got different events", left_events, right_events


def _cleanup_steps() -> Iterator[Step]:
    """Yields the steps that delete all keys and leases of the previous seed."""
    yield Step("etcdserverpb.KV/DeleteRange", '{"key": "AA==", "range_end": "AA=="}', "grpc")
    for lease in LEASES:
        yield Step("etcdserverpb.Lease/LeaseRevoke", json.dumps({"ID": str(lease)}), "grpc")


def compare(seeds: range, steps: int, left: Kind, right: Kind) -> Iterator[Difference | None]:
    """Yields each seed's first difference, or None. The servers restart only after a difference."""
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
    """Returns a function that runs steps on two new servers each time it is called."""

    def replay(steps: Sequence[Step]) -> Difference | None:
        pair = Pair(left, right, SHRINK_TIMEOUT_SECONDS)
        try:
            return pair.run(seed, steps)
        finally:
            pair.close()

    return replay


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.e2e.conformance.v3differential")
    parser.add_argument("--seeds", type=parse_seeds, default=range(20), help="A:B, or one seed")
    parser.add_argument("--steps", type=int, default=200)
    parser.add_argument("--left", choices=("etcd", "vard"), default="etcd")
    parser.add_argument("--right", choices=("etcd", "vard"), default="vard")
    parser.add_argument("--shrink", action="store_true", help="minimize the steps (slow)")
    options = parser.parse_args()
    count = 0
    for difference in compare(options.seeds, options.steps, options.left, options.right):
        if difference is not None:
            count += 1
            if options.shrink:
                difference = shrink(
                    difference,
                    replay_on_fresh_servers(difference.seed, options.left, options.right),
                )
            print(difference, end="\n\n", flush=True)
    seeds = options.seeds
    print(f"seeds {seeds.start}:{seeds.stop} x {options.steps} steps: {count} differences")
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
