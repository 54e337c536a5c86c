"""Keeps a member's probes answered while it loads its data and catches up."""

from collections.abc import Callable, Mapping

from vard_http._api.http.probes import answer_while_starting
from vard_http._config import Config
from vard_http._listener.gate import Gate
from vard_http._listener.listeners import BACKLOG, BoundSocket, serve
from vard_http._listener.tls import TlsContexts
from vard_http._server.process import max_connections


async def add_gates(
    config: Config,
    sockets: Mapping[str, list[BoundSocket]],
    client_tls: TlsContexts,
    on_stop: Callable[[Callable[[], object]], None],
) -> None:
    """Puts a gate on each bound socket that is going to serve HTTP. `Member.serve` opens them."""
    http = sockets["client-http"] or sockets["client"]
    # The other half of the descriptors is left for TLS handshakes.
    share = max_connections() // 2 // max(1, len(http) + len(sockets["metrics"]))
    for listening in (http, sockets["metrics"]):
        for position, bound in enumerate(listening):
            gate = Gate(answer_while_starting, min(BACKLOG, share + 1))
            (listener,) = await serve(
                (bound,), gate.make_protocol, client_tls, one_at_a_time=listening is not http
            )
            on_stop(gate.close)
            on_stop(listener.close)
            listening[position] = bound._replace(early=(gate, listener))
