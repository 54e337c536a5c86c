"""This module implements gRPC's standard health service, which always reports SERVING."""

from vard_http.v3.mvcc.errors import NOT_FOUND, StatusError
from vard_http.v3.pb.messages import HealthCheckRequest, HealthCheckResponse, ServingStatus
from vard_http.v3.rpc.calls import Call, Methods, Unary, service_methods


def health_methods() -> Methods:
    """Returns the methods of grpc.health.v1.Health."""
    return service_methods("grpc.health.v1.Health", {"Check": Unary(HealthCheckRequest, _check)})


def _check(call: Call, request: HealthCheckRequest) -> None:
    # Only the empty name, which stands for the whole server, is registered.
    if request.service:
        raise StatusError(NOT_FOUND, "unknown service")
    call.respond(HealthCheckResponse(status=ServingStatus.SERVING))
