"""The interface of `http.Connection` over gRPC, so that every v3 workload runs on both.

Requests and responses have the JSON gateway's form, and are converted here.
"""

import asyncio
import json
from typing import NamedTuple

import grpc

from tests.e2e.faults.http import CONNECT_SECONDS, REQUEST_TIMEOUT_SECONDS, NoResponse, NotSent
from tests.harness.clients.channels import open_async_channel
from vard_http._api.v3.services.catalog import PATHS
from vard_http._protobuf import jsonpb
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode

# The history would be wrong if grpcio sent a write twice.

_CONNECTION_FAILURES = (
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.UNAVAILABLE,
)


class JsonResponse(NamedTuple):
    status: int
    body: bytes


class GrpcConnection:
    """Connects on demand. A call that is given up is cancelled, as by a real client."""

    def __init__(self, port):
        self._port = port
        self._channel = None

    async def request(self, _method, target, fields):
        call = await self._start(target, fields, REQUEST_TIMEOUT_SECONDS)
        try:
            (body,) = [response async for response in call]
        except grpc.aio.AioRpcError as error:
            if error.code() in _CONNECTION_FAILURES:
                raise NoResponse(error.details()) from error
            code, _ = error.code().value
            return JsonResponse(500, json.dumps({"code": code, "error": error.details()}).encode())
        return JsonResponse(200, b'{"result":%b}' % body if target.endswith("keepalive") else body)

    async def stream(self, target, timeout, fields):
        call = await self._start(target, fields, None)
        try:
            while (body := await asyncio.wait_for(call.read(), timeout)) is not grpc.aio.EOF:
                yield b'{"result":%b}' % body
        except (grpc.aio.AioRpcError, TimeoutError) as error:
            raise NoResponse(str(error)) from error
        finally:
            call.cancel()

    def close(self):
        self._channel = None  # grpcio closes a channel that has no references and no calls.

    async def _start(self, target, fields, timeout):
        if self._channel is None:
            self._channel = open_async_channel(self._port, enable_retries=0)
        try:
            await asyncio.wait_for(self._channel.channel_ready(), CONNECT_SECONDS)
        except TimeoutError:
            raise NotSent("no connection") from None
        path = PATHS[target.removeprefix("/v3/")]
        name = path.rpartition("/")[2].replace("Compact", "Compaction")
        request, _ = jsonpb.parse(getattr(pb, f"{name}Request"), json.dumps(fields))

        def to_json(response):
            return jsonpb.to_json(decode(getattr(pb, f"{name}Response"), response))

        return self._channel.unary_stream(f"/{path}", encode, to_json)(request, timeout=timeout)
