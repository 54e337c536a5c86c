"""The gRPC client of 0.7.0. It also takes today's calls, as this path did in 0.8.0."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Any, Self

from vard_http._base.config.urls import UNIX_SCHEMES, split_endpoint
from vard_http._base.dial import grpc
from vard_http._base.dial.grpc import Call as Call
from vard_http._base.dial.grpc import CallFailed as CallFailed
from vard_http._base.dial.grpc import Code as Code
from vard_http._base.dial.grpc.channel import M
from vard_http._base.pb.protobuf import Message


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelSettings(grpc.ChannelSettings):
    prefers_tls: bool = False
    """Decides for an endpoint without a scheme, and for `unix:`."""


class Channel(grpc.Channel):
    token = ""
    """If this auth token is set, every call carries it."""

    @classmethod
    async def open(
        cls, url: str = "", settings: grpc.ChannelSettings | None = None, *, endpoint: str = ""
    ) -> Self:
        scheme, address = split_endpoint(url or endpoint)
        prefers_tls = isinstance(settings, ChannelSettings) and settings.prefers_tls
        uses_tls = scheme in ("https", "unixs") or (scheme != "http" and prefers_tls)
        scheme = ("unix" if scheme in UNIX_SCHEMES else "http") + ("s" if uses_tls else "")
        return await super().open(f"{scheme}://{address}", settings or ChannelSettings())

    def stream(self, path: str, *arguments: Any, **named: Any) -> Any:
        """If a request precedes the response type, sends it and yields the responses."""
        first = arguments[0] if arguments else named.get("request")
        if isinstance(first, Message):
            return self._responses(path, *arguments, **named)
        if self.token:
            named["metadata"] = {"token": self.token, **(named.get("metadata") or {})}
        return super().stream(path, *arguments, **named)

    async def _responses(
        self, path: str, request: Message, response_type: type[M], *, half_close: bool = False
    ) -> AsyncGenerator[M, None]:
        async with self.stream(path, response_type, metadata={"hasleader": "true"}) as call:
            await call.send(request, last=half_close)
            async for response in call:
                yield response
