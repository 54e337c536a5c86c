"""Replays v3 exchanges recorded from etcd against a server.

tests/data/golden/ORIGIN has the format. This command replays those of etcd 3.4.23:

python -m tests.harness.clients.v3_golden etcd|vard [SCENARIO...]
"""

import json
import sys
import time
from collections.abc import Container, Mapping
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Final

import grpc

from tests.harness.clients.v3_messages import (
    Client,
    GatewayStream,
    Json,
    Stream,
)
from tests.harness.paths import DATA
from tests.harness.servers.processes import Kind, Server, start_server

GOLDEN_FILE: Final = DATA / "golden" / "etcd-v3-golden.jsonl"
TODAY_GOLDEN_FILE: Final = GOLDEN_FILE.with_name("etcd-today-golden.jsonl")


Step = Mapping[str, Json]


@cache
def load(path: Path = GOLDEN_FILE) -> Mapping[str, tuple[Step, ...]]:
    """Returns the steps of each scenario, by name."""
    steps = [json.loads(line) for line in path.read_text().splitlines()]
    return {name: tuple(group) for name, group in groupby(steps, lambda step: step["scenario"])}


class Replay:
    """Replays one scenario against one server."""

    def __init__(self, server: Server, steps: tuple[Step, ...]) -> None:
        self._server = server
        self._steps = steps
        self._client = Client(server)
        self._streams: dict[str, Stream | GatewayStream] = {}
        self._pending: dict[str, tuple[grpc.Future, str]] = {}
        self._placeholders = {
            "client_url": server.endpoint.client_url,
            "peer_url": server.endpoint.peer_url,
        }
        """Maps the names of placeholders to their values on this server."""

    def run(self, without: Container[int] = ()) -> list[str]:
        """Returns the differences from the record, skipping the step numbers in `without`."""
        differences = []
        self._learn_header()
        try:
            for step in self._steps:
                if step["step"] in without:
                    continue
                time.sleep(step.get("delay_ms", 0) / 1000)
                request = json.loads(self._fill(json.dumps(step["request"])))
                received = self._execute(step["via"], request)
                for name, path in step.get("capture", {}).items():
                    self._placeholders[name] = _lookup(path, received.get("message", received))
                expected = json.loads(self._fill(json.dumps(step["response"])))
                if not equal(expected, received, step.get("compare", "")):
                    differences.append(
                        f"step {step['step']}: {json.dumps(request)[:300]}\n"
                        f"  expected {json.dumps(expected)[:1500]}\n"
                        f"  received {json.dumps(received)[:1500]}"
                    )
        finally:
            for stream in self._streams.values():
                stream.cancel()
            self._client.close()
        return differences

    def _fill(self, text: str) -> str:
        for name, value in self._placeholders.items():
            text = text.replace(f"<{name}>", value)
        return text

    def _learn_header(self) -> None:
        """Learns the cluster id, member id and term that replace the placeholders."""
        request = {"method": "etcdserverpb.KV/Range", "message": {"key": "AA=="}}
        response = self._client.grpc(request)
        if "message" not in response:
            # Auth is enabled now. Only the term can have changed, and anybody may read that.
            with self._server.connect() as connection:
                variables = json.loads(connection.request("GET", "/debug/vars").body)
            self._placeholders["term"] = str(variables["raft.status"]["term"])
            return
        header = response["message"]["header"]
        names = {"cluster_id": "cluster_id", "member_id": "member_id", "raft_term": "term"}
        self._placeholders.update(
            (placeholder, header[name]) for name, placeholder in names.items()
        )

    def _execute(self, via: str, request: Json) -> Json:
        if via == "server":
            self._server.terminate()
            self._server.start()
            self._client.close()
            self._client = Client(self._server)
            self._learn_header()
            return {}
        if "stream" in request:
            return self._stream(via, request)
        return self._client.http(request) if via == "http" else self._grpc(request)

    def _stream(self, via: str, request: Json) -> Json:
        name = request["stream"]
        expect = request.get("expect", 0)
        if via == "grpc":
            if request["action"] == "open":
                self._streams[name] = Stream(self._client.channel, request)
            stream = self._streams[name]
            assert isinstance(stream, Stream)
            return stream.act(request)
        if request["action"] == "open":
            lines = GatewayStream(self._server.port, request)
            self._streams[name] = lines
            return lines.first(expect)
        lines_or_stream = self._streams[name]
        assert isinstance(lines_or_stream, GatewayStream)
        if request["action"] == "close":
            lines_or_stream.cancel()
            return {}
        return lines_or_stream.read(expect)

    def _grpc(self, request: Json) -> Json:
        if "await" in request:
            return self._client.result(*self._pending.pop(request["await"]))
        if "async" not in request:
            return self._client.grpc(request)
        call = self._client.begin(request)
        self._pending[request["async"]] = call, request["method"]
        # The record says whether the call was still blocked after this long.
        time.sleep(0.3)
        return {"pending": not call.done()}


def _lookup(path: str, value: Json) -> str:
    """Returns the field of a response at a dotted path. A gateway's body is parsed first."""
    if "body" in value:
        value = json.loads(value["body"])
    for part in path.split("."):
        value = value[int(part) if part.isdigit() else part]
    return str(value)


def equal(expected: Json, received: Json, mode: str) -> bool:
    """Compares two results: exactly, as `json`, `unordered` (lists as multisets), or by `shape`."""
    if not mode:
        return bool(expected == received)
    if mode == "json":
        return bool(_parsed(expected) == _parsed(received))
    normalize = _sorted if mode == "unordered" else _shape
    return bool(normalize(_parsed(expected)) == normalize(_parsed(received)))


def _parsed(value: Json) -> Json:
    if "lines" in value:
        return {**value, "lines": [json.loads(line) for line in value["lines"]]}
    return {**value, "body": json.loads(value["body"])} if value.get("body") else value


def _sorted(value: Json) -> Json:
    if isinstance(value, dict):
        return {name: _sorted(member) for name, member in value.items()}
    if isinstance(value, list):
        return sorted((_sorted(item) for item in value), key=repr)
    return value


def _shape(value: Json) -> Json:
    if isinstance(value, dict):
        return {name: _shape(member) for name, member in value.items()}
    if isinstance(value, list):
        return [_shape(value[0])] if value else []
    return type(value).__name__


def replay(kind: Kind, name: str, without: Container[int] = ()) -> list[str]:
    """Replays a scenario on a fresh server, and returns the differences."""
    steps = load()[name]
    as_in_etcd = ["--quota-mode=alarm"] if kind == "vard" else []
    with start_server(kind, [*steps[0]["flags"], *as_in_etcd]) as server:
        return Replay(server, steps).run(without)


if __name__ == "__main__":
    kind, *names = sys.argv[1:]
    for name in names or load():
        try:
            found = replay("etcd" if kind == "etcd" else "vard", name)
        except Exception as error:
            found = [repr(error)]
        print(f"{name}: {len(found)} differences", *found[:3], sep="\n")
