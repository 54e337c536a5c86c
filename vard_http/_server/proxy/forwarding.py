"""Forwards each client request to the first member that responds (v2 contract 17)."""

from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace
from typing import Final

import orjson
from prometheus_client.core import Metric

from vard_http._api.common.request import (
    TEXT,
    Response,
    message_response,
    method_not_allowed,
    not_found,
    without_cors,
)
from vard_http._api.http.metrics import exposition, family
from vard_http._api.http.routing import BAD_ASTERISK, GENERAL_OPTIONS, redirect
from vard_http._api.http.sites import Reach, client_policy
from vard_http._config import Config
from vard_http._config.model import client_tls_settings
from vard_http._dial.http import HttpClient, Request, RequestFailed
from vard_http._gocompat.urls import (
    UrlError,
    clean_path,
    escape_non_ascii,
    escape_path,
    split_target,
)
from vard_http._listener import (
    BadRequest,
    BrokenBody,
    Head,
    RequestHandler,
    ResponseWriter,
)
from vard_http._listener.departure import is_write
from vard_http._listener.http1 import all_fields
from vard_http._replica import Histogram
from vard_http._replica.metrics import REQUEST_BUCKETS_SECONDS
from vard_http._server.proxy.departures import DepartureRelay, check_interval_seconds
from vard_http._server.proxy.endpoints import Upstreams
from vard_http._server.proxy.headers import request_headers
from vard_http._server.proxy.relay import relay
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("proxy")

MAX_BODY_BYTES: Final = 16 << 20
"""Limits the body of a forwarded request. No member accepts a larger one."""

CONFIG_PATH: Final = b"/v2/config/local/proxy"
METRICS_PATH: Final = b"/metrics"

_REPEATABLE_METHODS: Final = ("GET", "HEAD", "OPTIONS", "TRACE")
"""As in Go. A PUT or DELETE may carry a condition that fails the second time."""


class ProxyMetrics:
    """Counts the requests by method."""

    def __init__(self) -> None:
        self.requests: Counter[tuple[str, ...]] = Counter()
        self.handled: Counter[tuple[str, ...]] = Counter()
        """Counts responses by method and status."""
        self.dropped: Counter[tuple[str, ...]] = Counter()
        """Counts failures, of one endpoint or of all, by method and reason."""
        self.seconds: dict[tuple[str, ...], Histogram] = {}
        """Measures the time until an endpoint starts to respond."""

    def collect(self) -> Iterable[Metric]:
        """Yields the metric families. As in etcd, a family without samples is omitted."""
        for name, values, *labels in (
            ("dropped_total", self.dropped, "method", "proxying_error"),
            ("handled_total", self.handled, "method", "code"),
            ("handling_duration_seconds", dict(sorted(self.seconds.items())), "method"),
            ("requests_total", self.requests, "method"),
        ):
            if values:
                yield family(f"etcd_proxy_{name}", values, *labels)


class ProxyHandler(RequestHandler):
    """Forwards requests. With --proxy=readonly it rejects all methods but GET."""

    def __init__(
        self,
        config: Config,
        endpoints: Upstreams,
        client: HttpClient,
        metrics: ProxyMetrics,
        plain: Reach,
    ) -> None:
        """Serves one socket, whose requests without TLS have the reach `plain`."""
        self._sites = client_policy(config, client_tls_settings(config).requires_client_cert)
        super().__init__(self._sites.cors)
        self._plain = plain
        self._endpoints = endpoints
        self._client = client
        self._metrics = metrics
        self._readonly = config.proxy == "readonly"

    def find_route(self, head: Head, *, secure: bool) -> Response | bytes:
        """Returns the request's path, or a response if the proxy handles the request itself."""
        method = head.method
        target = head.target
        if target == b"*":
            return GENERAL_OPTIONS if method == b"OPTIONS" else without_cors(BAD_ASTERISK)
        if method == b"CONNECT" and not target.startswith(b"/"):
            return without_cors(not_found())
        try:
            path, query = split_target(target)
        except UrlError as error:
            raise BadRequest("400 Bad Request") from error
        cleaned = clean_path(path)
        if cleaned != path and method != b"CONNECT":
            return without_cors(redirect(method, cleaned, query))
        reach = Reach.TLS if secure else self._plain
        if refusal := self._sites.refusal(method, cleaned, head.fields.headers, reach):
            return refusal
        if path == METRICS_PATH:
            return path
        if self._readonly and method != b"GET":
            return Response(501, (), cors=False)
        if method == b"OPTIONS":
            return Response(200, ())
        if path == CONFIG_PATH and method != b"GET":
            return method_not_allowed(b"GET")
        return path

    def body_limit(self, head: Head, path: bytes) -> int:
        """Returns the maximum body size for a path."""
        return 0 if path in (METRICS_PATH, CONFIG_PATH) else MAX_BODY_BYTES

    def is_write(self, head: Head, path: bytes) -> bool:
        return is_write(head.method, path)

    def serve(
        self, head: Head, path: bytes, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        """Serves the proxy's own endpoints, and forwards all other requests in the background."""
        if path == METRICS_PATH:
            accepted = head.fields.get(b"accept-encoding")
            writer.respond(without_cors(exposition(self._metrics.collect(), accepted)))
        elif path == CONFIG_PATH:
            text = orjson.dumps({"endpoints": self._endpoints.available()}) + b"\n"
            writer.respond(Response(200, (), text, sniffed_type=TEXT))
        else:
            self.spawn(self._forward(head, path, body, writer), writer)

    async def _forward(
        self, head: Head, path: bytes, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        interval = check_interval_seconds(head.method, path, head.target.partition(b"?")[2])
        with closing(DepartureRelay(writer.departure, interval)) as departure:
            await self._try_endpoints(head, path, body, writer, departure)

    async def _try_endpoints(
        self,
        head: Head,
        path: bytes,
        body: bytes | BrokenBody,
        writer: ResponseWriter,
        departure: DepartureRelay,
    ) -> None:
        """Tries the available endpoints in order, and relays the first response.

        A write that a member may have received goes to no other, where etcd would apply it twice.
        """
        start = clocks.monotonic()
        method = head.method.decode()
        metrics = self._metrics
        metrics.requests[method,] += 1
        if isinstance(body, BrokenBody):
            writer.respond(_error_response(500, f"failed to read request body: {body.error}"))
            return
        endpoints = self._endpoints.available()
        attempts = 0
        for url in endpoints:
            attempts += 1
            request = replace(_forwarded(url, head, body, writer.address), on_sent=departure.start)
            try:
                response = departure.response = await self._client.send(request)
            except RequestFailed as error:
                departure.close()
                if departure.has_relayed:
                    # The member is not at fault, and no other one may get this request late.
                    writer.respond(message_response(502, "httpproxy: the client has left"))
                    return
                metrics.dropped[method, "failed_sending_request"] += 1
                log.warning(f"failed to direct request to {url}: {error}")
                self._endpoints.mark_failed(url)
                if error.sent and is_write(head.method, path):
                    break
                continue
            except ValueError as error:
                writer.respond(message_response(400, f"httpproxy: {error}"))
                return
            metrics.handled[method, str(response.status)] += 1
            histogram = metrics.seconds.setdefault((method,), Histogram(REQUEST_BUCKETS_SECONDS))
            histogram.observe(clocks.monotonic() - start)
            with closing(response):
                await relay(head, response, self.cors, writer)
            return
        if endpoints:
            metrics.dropped[method, "failed_getting_response"] += 1
            text = f"unable to get response from {attempts} endpoint(s)"
            writer.respond(_error_response(502, text))
        else:
            metrics.dropped[method, "zero_endpoints"] += 1
            writer.respond(_error_response(503, "zero endpoints currently available"))


def _forwarded(url: str, head: Head, body: bytes, client: str) -> Request:
    method = head.method.decode()
    return Request(
        method,
        url,
        _forwarded_target(head.target),
        request_headers(all_fields(head.fields.block), client),
        body if body or method not in ("GET", "HEAD") else None,
        repeatable=method in _REPEATABLE_METHODS,
    )


def _error_response(status: int, reason: str) -> Response:
    log.warning(reason)
    return message_response(status, f"httpproxy: {reason}")


def _forwarded_target(target: bytes) -> str:
    """Returns the path and query as Go would forward them, with only the necessary escapes."""
    decoded, query = split_target(target)
    path = target.partition(b"?")[0]
    if not path.startswith(b"/") or escape_non_ascii(path) != path or b"#" in path:
        path = escape_path(decoded)
    if b"?" in target:
        path += b"?" + escape_non_ascii(query).replace(b"#", b"%23")
    return path.decode()
