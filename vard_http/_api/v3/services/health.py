"""Implements gRPC's standard health service, which always reports SERVING.

Only the empty service name, which stands for the whole server, is registered.
"""

import asyncio

from vard_http._api.v3.rpc.calls import (
    Call,
    OnLearner,
    ServerStream,
)
from vard_http._api.v3.services.declaration import Allow, Rpc, RpcService, Shape
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import NOT_FOUND, StatusError


class HealthService(RpcService):
    name = "grpc.health.v1.Health"

    @Rpc(
        "Check",
        pb.HealthCheckRequest,
        None,
        Allow.ANYONE,
        on_learner=OnLearner.SERVE,
        is_urgent=True,
    )
    def check(self, call: Call, request: pb.HealthCheckRequest) -> None:
        if request.service:
            raise StatusError(NOT_FOUND, "unknown service")
        call.respond(pb.HealthCheckResponse(status=pb.ServingStatus.SERVING))

    @Rpc("List", pb.HealthListRequest, None, Allow.ANYONE, on_learner=OnLearner.SERVE)
    def list_services(self, call: Call, _: pb.HealthListRequest) -> None:
        serving = pb.HealthCheckResponse(status=pb.ServingStatus.SERVING)
        call.respond(pb.HealthListResponse(statuses=[pb.ServiceHealth(key="", value=serving)]))

    @Rpc(
        "Watch",
        pb.HealthCheckRequest,
        None,
        Allow.ANYONE,
        shape=Shape.SERVER_STREAM,
        on_learner=OnLearner.SERVE,
    )
    async def watch(self, stream: ServerStream, request: pb.HealthCheckRequest) -> None:
        """Sends the status, which never changes, and leaves the stream open until cancelled."""
        status = pb.ServingStatus.SERVICE_UNKNOWN if request.service else pb.ServingStatus.SERVING
        await stream.send(pb.HealthCheckResponse(status=status))
        await asyncio.Event().wait()
