"""Implements gRPC's standard health service, which always reports SERVING.

Only the empty service name, which stands for the whole server, is registered.
"""

import asyncio

from vard_http.pb import messages as pb
from vard_http.statemachine.mvcc.errors import NOT_FOUND, StatusError
from vard_http.v3.rpc.calls import Call, Methods, ServerStream, Streaming, Unary, service_methods


def health_methods() -> Methods:
    """Returns the methods of grpc.health.v1.Health."""
    return service_methods(
        "grpc.health.v1.Health",
        {
            "Check": Unary(pb.HealthCheckRequest, _check),
            "List": Unary(pb.HealthListRequest, _list),
            "Watch": Streaming(lambda call: ServerStream(call, pb.HealthCheckRequest, _watch)),
        },
    )


def _check(call: Call, request: pb.HealthCheckRequest) -> None:
    if request.service:
        raise StatusError(NOT_FOUND, "unknown service")
    call.respond(pb.HealthCheckResponse(status=pb.ServingStatus.SERVING))


def _list(call: Call, _: pb.HealthListRequest) -> None:
    serving = pb.HealthCheckResponse(status=pb.ServingStatus.SERVING)
    call.respond(pb.HealthListResponse(statuses=[pb.ServiceHealth(key="", value=serving)]))


async def _watch(stream: ServerStream, request: pb.HealthCheckRequest) -> None:
    """Sends the status, which never changes, and keeps the stream open until it is cancelled."""
    status = pb.ServingStatus.SERVICE_UNKNOWN if request.service else pb.ServingStatus.SERVING
    await stream.send(pb.HealthCheckResponse(status=status))
    await asyncio.Event().wait()
