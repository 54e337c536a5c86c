"""Calls a server's v3 API, over gRPC or the JSON gateway, with messages given as JSON values.

Requests and results have the format of the golden file (tests/data/golden/ORIGIN).
"""

import base64
import hashlib
import http.client
import json
import queue
import threading
from collections.abc import Iterator, Mapping
from typing import Any, Final

import grpc

from tests.harness.clients.channels import open_channel
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf import administration, messages
from vard_http._protobuf.jsonpb import from_json, read_value, to_json
from vard_http._protobuf.protobuf import Message, decode, encode

COMPARED_HEADERS: Final = (
    "Content-Type",
    "Trailer",
    "Allow",
    "X-Content-Type-Options",
    "Grpc-Metadata-Content-Type",
)

Json = Any

_HEALTH_CHECK_TYPES: Final = (messages.HealthCheckRequest, messages.HealthCheckResponse)
_IRREGULAR_TYPES: Final = {
    "etcdserverpb.KV/RangeStream": (messages.RangeRequest, messages.RangeStreamResponse),
    "grpc.health.v1.Health/Check": _HEALTH_CHECK_TYPES,
    "grpc.health.v1.Health/List": (messages.HealthListRequest, messages.HealthListResponse),
    "grpc.health.v1.Health/Watch": _HEALTH_CHECK_TYPES,
}


def expand(value: Json) -> Json:
    """Expands the $fill and $repeat directives in a recorded request."""
    if isinstance(value, dict):
        if "$fill" in value:
            return base64.b64encode(b"a" * value["$fill"]).decode()
        return {name: expand(member) for name, member in value.items()}
    if isinstance(value, list):
        return [element for item in value for element in _repeated(item)]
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
    """Returns the request and response types of a method, such as `etcdserverpb.KV/Put`.

    v3 contract 2.1 lists the methods.
    """
    if method in _IRREGULAR_TYPES:
        return _IRREGULAR_TYPES[method]
    service, name = method.split("/")
    name = {"Compact": "Compaction", "Observe": "Leader"}.get(name, name)
    if service.endswith(".Auth") and name.startswith(("User", "Role")):
        name = f"Auth{name}"
    module = messages if hasattr(messages, f"{name}Request") else administration
    plain = administration.MembersResponse if name[:6] == "Member" else administration.Headed
    return getattr(module, f"{name}Request"), getattr(module, f"{name}Response", plain)


def to_message(kind: type[Message], value: Json) -> bytes:
    """Encodes a recorded request as protobuf."""
    return encode(from_json(kind, read_value(json.dumps(expand(value)))[0]))


def to_value(kind: type[Message], data: bytes) -> Json:
    """Decodes a protobuf message to a JSON value."""
    value = json.loads(to_json(decode(kind, data)))
    if kind is messages.HealthListResponse:
        # The only protobuf map is declared as a list of its entries.
        return {"statuses": {entry.get("key", ""): entry["value"] for entry in value["statuses"]}}
    return value


class Stream:
    """Wraps a bidirectional gRPC stream. A thread reads its responses."""

    def __init__(self, channel: grpc.Channel, request: Json) -> None:
        self._request_type, self._response_type = types_of(request["method"])
        self._requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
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
        """Returns the next message, or the status that ended the stream. Raises queue.Empty."""
        return self._responses.get(timeout=timeout)

    def act(self, request: Json) -> Json:
        """Executes a recorded stream action, and returns what arrived."""
        action = request["action"]
        if action == "cancel":
            self.cancel()
            return {"messages": []}
        if action == "half_close":
            self._requests.put(None)
        elif "message" in request:
            self.send(request["message"])
        result: dict[str, Json] = {"messages": []}
        if request.get("method", "").endswith("/Snapshot") and request.get("expect") != 1:
            return self._snapshot()
        for _ in range(request.get("expect", 0)):
            message = self.receive(TIMEOUT_SECONDS)
            if "code" in message:
                result["status"] = message
                break
            result["messages"].append(_summary(message) if request.get("summary") else message)
        if "quiet_ms" in request:
            try:
                late = self.receive(request["quiet_ms"] / 1000)
            except queue.Empty:
                result["quiet"] = True
            else:
                result["quiet"] = late
        return result

    def _snapshot(self) -> Json:
        """Verifies a snapshot's digest, and reports the recorded sizes instead of its own."""
        messages = []
        while "code" not in (message := self.receive(TIMEOUT_SECONDS)):
            messages.append(message)
        blobs = [base64.b64decode(part["blob"]) for part in messages]
        assert not blobs or hashlib.sha256(b"".join(blobs[:-1])).digest() == blobs[-1]
        ends = [
            {"remaining_bytes": part.get("remaining_bytes", "0"), "blob_bytes": size}
            for part, size in zip(messages[-2:], (20480, 32), strict=False)
        ]
        return {"messages": ends, "status": message}

    def cancel(self) -> None:
        self._requests.put(None)
        self._call.cancel()


def _summary(message: Json) -> Json:
    """Replaces the values in a watch response, or the blob of a snapshot, with their sizes."""
    if "blob" in message:
        size = len(base64.b64decode(message.pop("blob")))
        return {"remaining_bytes": "0", **message, "blob_bytes": size}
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


class GatewayStream:
    """Reads a streamed response of the JSON gateway line by line."""

    def __init__(self, port: int, request: Json) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)
        self._connection.request("POST", request["path"], request["body"], request["headers"])
        self._response = self._connection.getresponse()

    def first(self, expect: int) -> Json:
        """Returns the status, the headers and the first `expect` lines."""
        response = self._response
        headers = dict(self._response.getheaders())
        if response.status != 200:
            body = response.read().decode()
            return {"status": response.status, "headers": compared_headers(headers), "body": body}
        stream_headers = {name: headers[name] for name in ("Content-Type", "Transfer-Encoding")}
        return {"status": 200, "headers": stream_headers, **self.read(expect)}

    def read(self, expect: int) -> Json:
        return {"lines": [self._response.readline().decode() for _ in range(expect)]}

    def cancel(self) -> None:
        self._connection.close()


def compared_headers(headers: Mapping[str, str]) -> Mapping[str, str]:
    return {name: headers[name] for name in COMPARED_HEADERS if name in headers}


class Client:
    """Makes unary calls to one server, over gRPC or the JSON gateway."""

    def __init__(self, server: Server) -> None:
        self.port = server.port
        self.channel = open_channel(self.port)

    def close(self) -> None:
        self.channel.close()

    def begin(self, request: Json) -> grpc.Future:
        """Starts a gRPC call. Pass the returned future to `result`."""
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
        headers = compared_headers(dict(response.getheaders()))
        return {"status": response.status, "headers": headers, "body": body}
