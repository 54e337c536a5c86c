"""What 0.7.0 had for assembling v3's services."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from vard_http._apis.v3.backend.authorizer import Authorizer
from vard_http._apis.v3.backend.backend import V3Backend
from vard_http._apis.v3.rpc.calls import Method, Methods, OnLearner, Streaming
from vard_http._apis.v3.services.health import HealthService
from vard_http._apis.v3.services.range_stream import RangeStreamCall
from vard_http._base.config import Config
from vard_http._member.statemachine.mvcc.errors import DEADLINE, UNAVAILABLE, StatusError


class MemberHost(V3Backend):
    def when_compacted(self, done: Callable[[], None]) -> None:
        """Calls `done` once the rows freed by all compactions so far have been swept."""
        self._compactor.when_done(done)


def service_methods(service: str, methods: Mapping[str, Method]) -> Methods:
    """Returns the methods of a service, such as "etcdserverpb.KV", keyed by their gRPC paths."""
    return {f"/{service}/{name}".encode(): method for name, method in methods.items()}


def health_methods() -> Methods:
    return HealthService().methods()


def range_stream_methods(member: V3Backend, authorizer: Authorizer) -> Methods:
    method = Streaming(partial(RangeStreamCall, member, authorizer), OnLearner.SERVE)
    return service_methods("etcdserverpb.KV", {"RangeStream": method})


def is_outcome_unknown(error: StatusError) -> bool:
    """Returns whether a write that has failed with this error may still be applied."""
    return error.code == UNAVAILABLE or error.status == DEADLINE


def grpc_only_urls(config: Config) -> Sequence[str]:
    """Returns the URLs on which a member serves nothing but gRPC."""
    return config.listen_grpc_urls
