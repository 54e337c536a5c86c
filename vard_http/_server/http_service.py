"""Builds a member's `Service` from its settings."""

from functools import partial
from typing import TYPE_CHECKING

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.accounting.slow import SlowLog, Thresholds
from vard_http._api.http.service import Service
from vard_http._api.http.sites import auxiliary_policy, client_policy
from vard_http._api.v2.backend import MemberBackend
from vard_http._api.v2.execution import ClientLimits
from vard_http._api.v2.keys import MAX_FORM_BYTES
from vard_http._api.v3.backend.tokens import JwtTokens, SimpleTokens
from vard_http._config import Config
from vard_http._config.model import MAX_REQUEST_BYTES
from vard_http._listener import MemoryBudget
from vard_http._listener.limits import watch_limit
from vard_http._listener.tls import TlsContexts
from vard_http._replica import ServerReplica
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from vard_http._server.v2_on_v3 import V2OnV3


def make_service(
    config: Config,
    replica: ServerReplica,
    v2_on_v3: V2OnV3 | None,
    tls: TlsContexts,
    connections: int,
    tokens: SimpleTokens | JwtTokens,
    memory: MemoryBudget,
) -> Service:
    """Builds the v2 service, which has no routes yet."""
    # --max-request-bytes can only lower v2's limit, and does not apply at its default.
    form_bytes = MAX_FORM_BYTES
    if config.max_request_bytes != MAX_REQUEST_BYTES:
        form_bytes = min(config.max_request_bytes, MAX_FORM_BYTES)

    def get_client_urls() -> list[str]:
        return [url for member in replica.cluster.members.values() for url in member.client_urls]

    make = partial(Service, MemberBackend(replica)) if v2_on_v3 is None else v2_on_v3.make_service
    return make(
        replica,
        sites=client_policy(config, tls.settings.requires_client_cert, get_client_urls),
        monitoring_sites=auxiliary_policy(config),
        v2=config.enable_v2,
        client_cert_auth=tls.settings.client_cert_auth,
        caller_of_token=tokens.caller,
        limits=ClientLimits(
            form_bytes=form_bytes,
            connections=connections,
            watchers=watch_limit(config),
        ),
        memory=memory,
        accounting=_make_accounting(config, replica),
    )


def _make_accounting(config: Config, replica: ServerReplica) -> Accounting:
    thresholds = Thresholds(
        apply=config.warning_apply_duration / NANOSECONDS_PER_SECOND,
        request=config.warning_unary_request_duration / NANOSECONDS_PER_SECOND,
    )
    writing = replica.metrics.writing.seconds_between
    applying = replica.metrics.applying.seconds_between
    return Accounting(SlowLog(config.name, thresholds, writing, applying))
