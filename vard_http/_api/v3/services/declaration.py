"""Declares an RPC in one place, beside its handler.

gRPC, the JSON gateway, the interceptors and the tests that cover every RPC all derive their tables
from these declarations.
"""

from collections.abc import Callable, Coroutine, Iterator
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, ClassVar, Final

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.rpc.calls import (
    Call,
    Method,
    Methods,
    Offload,
    OnLearner,
    ServerStream,
    Streaming,
    Unary,
    task_handler,
)
from vard_http._listener.fairness.lanes import path_lane
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.auth.permissions import AnyUser, RootUser

_DECLARATIONS: Final = "rpcs"
"""The attribute of a handler that lists the RPCs which it serves."""


class Allow(Enum):
    """Who may call an RPC while auth is enabled."""

    ANYONE = auto()
    USERS = auto()
    ROOT = auto()
    ROOT_LOCALLY = auto()
    """Like ROOT, but no other member is contacted, as in etcd's Maintenance service."""
    PER_REQUEST = auto()
    """The handler passes the request to the authorizer or the executor.

    This is for reads of the store, which must be authorized in the state that they read, and for
    writes, which every member authorizes again when it applies them. The rule is therefore part of
    the state machine: `mvcc.auth.permissions.required_access`. By default it requires root.
    """


class OnStandby(Enum):
    """What a standby serves beyond what a learner does."""

    AS_LEARNER = auto()
    SERVE = auto()
    """For logins and the standby's own upkeep, which no other cluster can do for it."""
    SERVE_IF_STALE = auto()
    """For reads whose caller accepts a copy that lags, as the web UI does."""


class Shape(Enum):
    """The signature of a handler."""

    UNARY = auto()
    """`(call, request)`. A function responds through `call`; a coroutine returns the response."""
    SERVER_STREAM = auto()
    """A coroutine `(stream: ServerStream, request)`."""
    STREAM_HANDLER = auto()
    """`(call) -> StreamHandler`, which authorizes each request itself."""


@dataclass(frozen=True)
class Rpc:
    """A decorator for a method of an `RpcService`. One handler may have several."""

    name: str
    """Such as "Range". With a slash, it also names another gRPC service than its class does."""
    request_type: type[Message]
    json: str | None
    """The path below /v3/ in the JSON gateway, or None if etcd has none."""
    allow: Allow
    _: KW_ONLY
    shape: Shape = Shape.UNARY
    on_learner: OnLearner = OnLearner.REJECT
    on_standby: OnStandby = OnStandby.AS_LEARNER
    json_alias: str | None = None
    may_wait_forever: bool = False
    """No timeout limits the wait for the first response."""
    is_urgent: bool = False
    """A probe does not wait for its client's window. Neither does any stream."""
    may_be_large: bool = False
    """A request with very many fields is decoded in a thread instead of being rejected."""
    precheck: Callable[[Any], object] | None = None
    """Raises the errors that etcd reports before it checks for USERS or ROOT."""

    def __call__[F: Callable[..., object]](self, handler: F) -> F:
        if self.shape is Shape.STREAM_HANDLER and self.allow is not Allow.PER_REQUEST:
            raise TypeError(f"{self.name} has to authorize each of its requests")
        vars(handler).setdefault(_DECLARATIONS, []).insert(0, self)
        return handler


class RpcService:
    """The base of a class whose methods are declared with `Rpc`."""

    name: ClassVar[str]
    """Such as "etcdserverpb.KV"."""

    _authorizer: Authorizer
    """Needed if an RPC allows only USERS or ROOT."""

    _offload: Offload
    """Needed if an RPC `may_be_large`."""

    @classmethod
    def declarations(cls) -> Iterator[tuple[str, Rpc, str]]:
        """Yields each RPC with its full name and the name of its handler."""
        for attribute, handler in vars(cls).items():
            for rpc in getattr(handler, _DECLARATIONS, ()):
                yield rpc.name if "/" in rpc.name else f"{cls.name}/{rpc.name}", rpc, attribute

    def methods(self) -> Methods:
        """Binds the handlers, each behind the check of its permission."""
        return {
            f"/{name}".encode(): self._bind(rpc, getattr(self, attribute))
            for name, rpc, attribute in self.declarations()
        }

    def _bind(self, rpc: Rpc, handler: Callable[..., Any]) -> Method:
        is_guarded = rpc.allow not in (Allow.ANYONE, Allow.PER_REQUEST)
        if rpc.shape is Shape.STREAM_HANDLER:
            return Streaming(handler, rpc.on_learner)
        if rpc.shape is Shape.SERVER_STREAM:
            work = partial(self._guard_stream, rpc, handler) if is_guarded else handler
            open_stream = partial(ServerStream, request_type=rpc.request_type, work=work)
            return Streaming(open_stream, rpc.on_learner)
        if is_guarded and not iscoroutinefunction(handler):
            raise TypeError(f"{rpc.name} needs a coroutine, since its authorization may wait")
        if iscoroutinefunction(handler):
            handler = task_handler(partial(self._guard, rpc, handler) if is_guarded else handler)
        offload = self._offload if rpc.may_be_large else None
        lane = path_lane(f"/{rpc.json or ''}".encode())
        return Unary(rpc.request_type, handler, offload, rpc.on_learner, rpc.is_urgent, lane)

    async def _guard(
        self,
        rpc: Rpc,
        handler: Callable[[Call, Message], Coroutine[Any, Any, Message]],
        call: Call,
        request: Message,
    ) -> Message:
        await self._check_permission(rpc, call, request)
        return await handler(call, request)

    async def _guard_stream(
        self,
        rpc: Rpc,
        handler: Callable[[ServerStream, Message], Coroutine[Any, Any, None]],
        stream: ServerStream,
        request: Message,
    ) -> None:
        await self._check_permission(rpc, stream.call, request)
        await handler(stream, request)

    async def _check_permission(self, rpc: Rpc, call: Call, request: Message) -> None:
        if rpc.precheck is not None:
            rpc.precheck(request)
        required = AnyUser() if rpc.allow is Allow.USERS else RootUser()
        if rpc.allow is Allow.ROOT_LOCALLY:
            await self._authorizer.authorize_locally(call, required)
        else:
            await self._authorizer.authorize(call, required)
