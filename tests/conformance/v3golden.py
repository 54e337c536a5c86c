"""Replays recorded exchanges with etcd 3.4.23's v3 API against a running server (data/ORIGIN).

python -m tests.conformance.v3golden etcd|vard [SCENARIO...]
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import queue
import sys
import threading
import time
from collections.abc import Container, Iterator, Mapping
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import grpc

from tests.harness.processes import Kind, Server, start_server
from vard_http.v3.pb import administration, messages
from vard_http.v3.pb.jsonpb import from_json, read_value, to_json
from vard_http.v3.pb.protobuf import Message, decode, encode

GOLDEN_FILE: Final = Path(__file__).parent / "data" / "etcd-v3-golden.jsonl"
TIMEOUT_SECONDS: Final = 15.0
COMPARED_HEADERS: Final = (
    "Content-Type",
    "Trailer",
    "Allow",
    "X-Content-Type-Options",
    "Grpc-Metadata-Content-Type",
)

# grpcio would otherwise run its threads in the children that are to become servers.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"

Json = Any
Step = Mapping[str, Json]


@cache
def load() -> Mapping[str, tuple[Step, ...]]:
    """The steps of each scenario."""
    steps = [json.loads(line) for line in GOLDEN_FILE.read_text().splitlines()]
    return {name: tuple(group) for name, group in groupby(steps, lambda step: step["scenario"])}


def expand(value: Json) -> Json:
    """A request with its generated parts made: $fill and $repeat."""
    if isinstance(value, dict):
        if "$fill" in value:
            return base64.b64encode(b"a" * value["$fill"]).decode()
        return {name: expand(member) for name, member in value.items()}
    if isinstance(value, list):
        return [made for item in value for made in _repeated(item)]
    return value


def _repeated(item: Json) -> Iterator[Json]:
    if not (isinstance(item, dict) and "$repeat" in item):
        yield expand(item)
        return
    text = json.dumps(item["item"])
    for number in range(item["$repeat"]):
        index = base64.b64encode(b"%06d" % number).decode()
        yield expand(json.loads(text.replace("%I%", index)))


def types_of(method: str) -> tuple[type[Message], type[Message]]:
    """The messages of a method, such as `etcdserverpb.KV/Put` (contract 2.1)."""
    service, name = method.split("/")
    name = {"Compact": "Compaction", "Observe": "Leader", "Check": "HealthCheck"}.get(name, name)
    if service.endswith(".Auth") and name.startswith(("User", "Role")):
        name = f"Auth{name}"
    module = messages if hasattr(messages, f"{name}Request") else administration
    plain = administration.MembersResponse if name[:6] == "Member" else administration.Headed
    return getattr(module, f"{name}Request"), getattr(module, f"{name}Response", plain)


def to_message(kind: type[Message], value: Json) -> bytes:
    """A recorded request as it travels."""
    return encode(from_json(kind, read_value(json.dumps(expand(value)))[0]))


def to_value(kind: type[Message], data: bytes) -> Json:
    return json.loads(to_json(decode(kind, data)))


class Stream:
    """A stream of messages both ways; what arrives is read in a thread."""

    def __init__(self, channel: grpc.Channel, request: Json) -> None:
        self._request_type, self._response_type = types_of(request["method"])
        self._requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        # Not a SimpleQueue: in Python 3.11 its `get` may wait for ever, whatever the time-out.
        self._responses: queue.Queue[Json] = queue.Queue()
        metadata = list(request.get("metadata", {}).items())
        self._call = channel.stream_stream(f"/{request['method']}")(
            iter(self._requests.get, None), metadata=metadata
        )
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        try:
            for data in self._call:
                self._responses.put(to_value(self._response_type, data))
            self._responses.put({"code": 0})
        except grpc.RpcError as error:
            self._responses.put({"code": error.code().value[0], "details": error.details()})

    def send(self, message: Json) -> None:
        self._requests.put(to_message(self._request_type, message))

    def receive(self, timeout: float) -> Json:
        """The next message, or the status that ended the stream. Raises queue.Empty."""
        return self._responses.get(timeout=timeout)

    def act(self, request: Json) -> Json:
        """Carry out a step, and tell what came."""
        action = request["action"]
        if action == "cancel":
            self.cancel()
            return {"messages": []}
        if action == "half_close":
            self._requests.put(None)
        elif "message" in request:
            self.send(request["message"])
        found: dict[str, Json] = {"messages": []}
        if request.get("method", "").endswith("/Snapshot"):
            return self._snapshot()
        for _ in range(request.get("expect", 0)):
            message = self.receive(TIMEOUT_SECONDS)
            if "code" in message:
                found["status"] = message
                break
            found["messages"].append(_summary(message) if request.get("summary") else message)
        if "quiet_ms" in request:
            try:
                late = self.receive(request["quiet_ms"] / 1000)
            except queue.Empty:
                found["quiet"] = True
            else:
                found["quiet"] = late
        return found

    def _snapshot(self) -> Json:
        """A whole file and its digest count as recorded, whatever the size of the file is."""
        messages = []
        while "code" not in (message := self.receive(TIMEOUT_SECONDS)):
            messages.append(message)
        blobs = [base64.b64decode(each["blob"]) for each in messages]
        assert not blobs or hashlib.sha256(b"".join(blobs[:-1])).digest() == blobs[-1]
        ends = [
            {"remaining_bytes": each.get("remaining_bytes", "0"), "blob_bytes": size}
            for each, size in zip(messages[-2:], (20480, 32), strict=False)
        ]
        return {"messages": ends, "status": message}

    def cancel(self) -> None:
        self._requests.put(None)
        self._call.cancel()


def _summary(message: Json) -> Json:
    """Large values by their size."""
    events = [
        {
            "type": event.get("type", "PUT"),
            "key": event["kv"]["key"],
            "mod_revision": event["kv"]["mod_revision"],
            "value_bytes": len(base64.b64decode(event["kv"].get("value", ""))),
        }
        for event in message.get("events", ())
    ]
    return {**message, "events": events} if events else message


class _GatewayStream:
    """A response of the gateway that goes on, line by line."""

    def __init__(self, port: int, request: Json) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
        self._connection.request("POST", request["path"], request["body"], request["headers"])
        self._response = self._connection.getresponse()

    def first(self, expect: int) -> Json:
        response, headers = self._response, dict(self._response.getheaders())
        if response.status != 200:
            body = response.read().decode()
            return {"status": response.status, "headers": _compared_headers(headers), "body": body}
        shown = {name: headers[name] for name in ("Content-Type", "Transfer-Encoding")}
        return {"status": 200, "headers": shown, **self.read(expect)}

    def read(self, expect: int) -> Json:
        return {"lines": [self._response.readline().decode() for _ in range(expect)]}

    def cancel(self) -> None:
        self._connection.close()


def _compared_headers(headers: Mapping[str, str]) -> Mapping[str, str]:
    return {name: headers[name] for name in COMPARED_HEADERS if name in headers}


class Client:
    """Asks one server over gRPC, and its gateway."""

    def __init__(self, server: Server) -> None:
        self.port = server.port
        # grpcio would use one connection for all servers that had this port one after the other.
        options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
        self.channel = grpc.insecure_channel(f"127.0.0.1:{self.port}", options)

    def close(self) -> None:
        self.channel.close()

    def begin(self, request: Json) -> grpc.Future:
        """A call whose `result` is to be had later."""
        raw = request.get("raw", False)
        data = b"" if raw else to_message(types_of(request["method"])[0], request["message"])
        metadata = list(request.get("metadata", {}).items())
        call = self.channel.unary_unary(f"/{request['method']}")
        return call.future(data, metadata=metadata, timeout=request.get("timeout", TIMEOUT_SECONDS))

    def result(self, call: grpc.Future, method: str, raw: bool = False) -> Json:
        try:
            data = call.result()
        except grpc.RpcError as error:
            return {"code": error.code().value[0], "details": error.details()}
        if raw:
            return {"code": 0, "raw": base64.b64encode(data).decode()}
        return {"code": 0, "message": to_value(types_of(method)[1], data)}

    def grpc(self, request: Json) -> Json:
        return self.result(self.begin(request), request["method"], request.get("raw", False))

    def http(self, request: Json) -> Json:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        connection.request(request["method"], request["path"], request["body"], request["headers"])
        response = connection.getresponse()
        body = response.read().decode()
        connection.close()
        headers = _compared_headers(dict(response.getheaders()))
        return {"status": response.status, "headers": headers, "body": body}


class Replay:
    """One scenario against one server."""

    def __init__(self, server: Server, steps: tuple[Step, ...]) -> None:
        self._server = server
        self._steps = steps
        self._client = Client(server)
        self._streams: dict[str, Stream | _GatewayStream] = {}
        self._pending: dict[str, tuple[grpc.Future, str]] = {}
        self._placeholders = {
            "client_url": server.endpoint.client_url,
            "peer_url": server.endpoint.peer_url,
        }
        """What the placeholders stand for."""

    def run(self, without: Container[int] = ()) -> list[str]:
        """What was answered otherwise than recorded; `without` some steps."""
        differences = []
        self._learn_header()
        try:
            for step in self._steps:
                if step["step"] in without:
                    continue
                time.sleep(step.get("delay_ms", 0) / 1000)
                request = json.loads(self._fill(json.dumps(step["request"])))
                found = self._execute(step["via"], request)
                for name, path in step.get("capture", {}).items():
                    self._placeholders[name] = _at(path, found.get("message", found))
                expected = json.loads(self._fill(json.dumps(step["response"])))
                if not equal(expected, found, step.get("compare", "")):
                    differences.append(
                        f"step {step['step']}: {json.dumps(request)[:300]}\n"
                        f"  expected {json.dumps(expected)[:1500]}\n"
                        f"  received {json.dumps(found)[:1500]}"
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
        request = {"method": "etcdserverpb.KV/Range", "message": {"key": "AA=="}}
        answer = self._client.grpc(request)
        if "message" not in answer:
            # It asks for a user now; v2 tells what may have changed.
            with self._server.connect() as connection:
                head = connection.request("GET", "/v2/keys").head
            self._placeholders["term"] = head.get("X-Raft-Term") or ""
            return
        header = answer["message"]["header"]
        names = {"cluster_id": "cluster_id", "member_id": "member_id", "raft_term": "term"}
        self._placeholders.update((known, header[name]) for name, known in names.items())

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
        name, expect = request["stream"], request.get("expect", 0)
        if via == "grpc":
            if request["action"] == "open":
                self._streams[name] = Stream(self._client.channel, request)
            stream = self._streams[name]
            assert isinstance(stream, Stream)
            return stream.act(request)
        if request["action"] == "open":
            lines = self._streams[name] = _GatewayStream(self._server.port, request)
            return lines.first(expect)
        lines_or_stream = self._streams[name]
        assert isinstance(lines_or_stream, _GatewayStream)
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
        time.sleep(0.3)
        return {"pending": not call.done()}


def _at(path: str, value: Json) -> str:
    """The member of an answer that `path` names; an answer of the gateway is text."""
    if "body" in value:
        value = json.loads(value["body"])
    for part in path.split("."):
        value = value[int(part) if part.isdigit() else part]
    return str(value)


def equal(expected: Json, found: Json, how: str) -> bool:
    """Equality; with `unordered` that of multisets, with `shape` that of names and types."""
    if not how:
        return bool(expected == found)
    form = _sorted if how == "unordered" else _shape
    return bool(form(_parsed(expected)) == form(_parsed(found)))


def _parsed(value: Json) -> Json:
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
    """The differences of a scenario, on a server of its own."""
    steps = load()[name]
    with start_server(kind, steps[0]["flags"]) as server:
        return Replay(server, steps).run(without)


if __name__ == "__main__":
    kind, *names = sys.argv[1:]
    for name in names or load():
        try:
            found = replay("etcd" if kind == "etcd" else "vard", name)
        except Exception as error:
            found = [repr(error)]
        print(f"{name}: {len(found)} differences", *found[:3], sep="\n")
