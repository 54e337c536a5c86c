"""The proxy: each request goes from a client to an endpoint and back (contract 17)."""

import asyncio
import signal
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
import structlog
from multidict import CIMultiDict
from prometheus_client.core import Metric
from yarl import URL

from vard_http.config import Config
from vard_http.httpapi.metrics import exposition, family
from vard_http.httpapi.routes import BAD_ASTERISK, GENERAL_OPTIONS, redirect
from vard_http.net import (
    BadRequest,
    BrokenBody,
    ConnectionLimiter,
    Cors,
    Head,
    Http1Connection,
    RequestHandler,
    ResponseWriter,
)
from vard_http.net.http1 import all_fields
from vard_http.net.listeners import bind, serve
from vard_http.net.render import LAST_CHUNK, chunk
from vard_http.net.responses import REASON_PHRASES, header_block, header_pairs
from vard_http.net.tls import TlsContexts, client_settings, peer_settings
from vard_http.net.urls import UrlError, clean_path, escape_non_ascii, escape_path, split_target
from vard_http.replica import Histogram
from vard_http.replica.metrics import REQUEST_BUCKETS_SECONDS
from vard_http.server.discovery import discover_peer_urls
from vard_http.server.process import notify, run_watchdog, stop_signal, unless_stopped
from vard_http.server.proxy.endpoints import Upstreams, read_peer_urls
from vard_http.v2.api.request import (
    TEXT,
    Response,
    message_response,
    method_not_allowed,
    not_found,
    without_cors,
)

log = structlog.get_logger("proxy")

WRITE_CHUNK_BYTES: Final = 1 << 16
"""Bytes of a body that are written at once, within the time limit for a write."""

MAX_BODY_BYTES: Final = 16 << 20
"""Bytes that are forwarded; no member takes more."""

CONFIG_PATH: Final = b"/v2/config/local/proxy"
METRICS_PATH: Final = b"/metrics"

_ADDED: Final = ("Accept", "Accept-Encoding", "Content-Type", "User-Agent")
"""Headers that aiohttp would add of its own."""

PROXY_DIRECTORY: Final = "proxy"
IDLE_TIMEOUT_SECONDS: Final = 90.0
"""For how long unused connections to endpoints stay open, as in Go."""


class ProxyMetrics:
    """Counts requests by method; families without a sample are left out, as in etcd."""

    def __init__(self) -> None:
        self.requests: Counter[tuple[str, ...]] = Counter()
        self.handled: Counter[tuple[str, ...]] = Counter()
        """By the status that an endpoint answered, too."""
        self.dropped: Counter[tuple[str, ...]] = Counter()
        """By the reason why there was no answer, from one endpoint or from all."""
        self.seconds: dict[tuple[str, ...], Histogram] = {}
        """From the request until an endpoint has begun to answer."""

    def collect(self) -> Iterable[Metric]:
        """The families that have samples."""
        for name, values, *labels in (
            ("dropped_total", self.dropped, "method", "proxying_error"),
            ("handled_total", self.handled, "method", "code"),
            ("handling_duration_seconds", dict(sorted(self.seconds.items())), "method"),
            ("requests_total", self.requests, "method"),
        ):
            if values:
                yield family(f"etcd_proxy_{name}", values, *labels)


class ProxyHandler(RequestHandler):
    """Sends requests to the first endpoint that answers; its places are paths.

    With --proxy=readonly it refuses all but GET.
    """

    def __init__(self, config: Config, endpoints: Upstreams, security: TlsContexts) -> None:
        super().__init__(Cors(config.cors))
        self._endpoints = endpoints
        self._security = security
        self._metrics = ProxyMetrics()
        self._readonly = config.proxy == "readonly"
        self._write_timeout = config.proxy_write_timeout / 1000
        self._timeout = aiohttp.ClientTimeout(
            total=None,
            sock_connect=config.proxy_dial_timeout / 1000 or None,
            sock_read=config.proxy_read_timeout / 1000 or None,
        )

    def find_route(self, head: Head, *, secure: bool) -> Response | bytes:
        method, target = head.method, head.target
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
        if path == METRICS_PATH:
            return path
        if self._readonly and method != b"GET":
            return Response(501, (), cors=False)
        if method == b"OPTIONS":
            return Response(200, ())
        if path == CONFIG_PATH and method != b"GET":
            return method_not_allowed(b"GET")
        return path

    def body_limit(self, head: Head, place: bytes) -> int:
        return 0 if place in (METRICS_PATH, CONFIG_PATH) else MAX_BODY_BYTES

    def serve(
        self, head: Head, place: bytes, body: bytes | BrokenBody, reply: ResponseWriter
    ) -> None:
        if place == METRICS_PATH:
            accepted = head.fields.get(b"accept-encoding")
            reply.respond(without_cors(exposition(self._metrics.collect(), accepted)))
        elif place == CONFIG_PATH:
            text = msgspec.json.encode({"endpoints": self._endpoints.available()}) + b"\n"
            reply.respond(Response(200, (), text, sniffed_type=TEXT))
        else:
            self.spawn(self._forward(head, body, reply), reply)

    async def _forward(self, head: Head, body: bytes | BrokenBody, reply: ResponseWriter) -> None:
        start, method, metrics = time.monotonic(), head.method.decode(), self._metrics
        metrics.requests[method,] += 1
        if isinstance(body, BrokenBody):
            reply.respond(_failed(500, f"failed to read request body: {body.error}"))
            return
        endpoints = self._endpoints.available()
        for url in endpoints:
            try:
                response = await self._ask(url, head, body, reply.address)
            except (aiohttp.ClientError, OSError, TimeoutError) as error:
                metrics.dropped[method, "failed_sending_request"] += 1
                log.warning(f"failed to direct request to {url}: {error}")
                self._endpoints.mark_failed(url)
                continue
            metrics.handled[method, str(response.status)] += 1
            took = metrics.seconds.setdefault((method,), Histogram(REQUEST_BUCKETS_SECONDS))
            took.observe(time.monotonic() - start)
            async with response:
                await relay(head, response, self.cors, reply)
            return
        if endpoints:
            metrics.dropped[method, "failed_getting_response"] += 1
            text = f"unable to get response from {len(endpoints)} endpoint(s)"
            reply.respond(_failed(502, text))
        else:
            metrics.dropped[method, "zero_endpoints"] += 1
            reply.respond(_failed(503, "zero endpoints currently available"))

    async def _ask(self, url: str, head: Head, body: bytes, client: str) -> aiohttp.ClientResponse:
        headers = CIMultiDict(request_headers(all_fields(head.fields), client))
        if body or head.method not in (b"GET", b"HEAD"):
            headers["Content-Length"] = str(len(body))
        async with asyncio.timeout(None) as limit:
            return await self._endpoints.session.request(
                head.method.decode(),
                URL(url + _target(head.target), encoded=True),
                headers=headers,
                skip_auto_headers=_ADDED,
                data=self._written(body, limit) if body else None,
                allow_redirects=False,
                ssl=self._security.client_context(),
                timeout=self._timeout,
            )

    async def _written(self, body: bytes, limit: asyncio.Timeout) -> AsyncIterator[bytes]:
        """The body in pieces; `limit` is on while one of them is being written."""
        loop = asyncio.get_running_loop()
        for start in range(0, len(body), WRITE_CHUNK_BYTES):
            if self._write_timeout:
                limit.reschedule(loop.time() + self._write_timeout)
            yield body[start : start + WRITE_CHUNK_BYTES]
        limit.reschedule(None)


def _failed(status: int, reason: str) -> Response:
    log.warning(reason)
    return message_response(status, f"httpproxy: {reason}")


def _target(target: bytes) -> str:
    """Path and query as Go would send them on, with no more escapes than are needed."""
    decoded, query = split_target(target)
    path = target.partition(b"?")[0]
    if not path.startswith(b"/") or escape_non_ascii(path) != path or b"#" in path:
        path = escape_path(decoded)
    if b"?" in target:
        path += b"?" + escape_non_ascii(query).replace(b"#", b"%23")
    return path.decode()


Pairs = Iterable[tuple[bytes, bytes]]

HOP_BY_HOP_HEADERS: Final = frozenset(
    b"connection keep-alive proxy-authenticate proxy-authorization te trailers transfer-encoding"
    b" upgrade".split()
)
"""For one connection only."""

_FORWARDED: Final = b"x-forwarded-for"


def request_headers(received: Pairs, client: str) -> list[tuple[str, str]]:
    """What an endpoint gets from a client at the IP address `client`, without the body's length.

    Earlier proxies' X-Forwarded-For headers become one with the client's address at its end, which
    is empty for a client on a unix socket.
    """
    pairs = [(name, value.decode("utf-8", "surrogateescape")) for name, value in received]
    left_out = HOP_BY_HOP_HEADERS | {_FORWARDED, b"content-length", b"expect"}
    kept = [(name.decode(), value) for name, value in pairs if name.lower() not in left_out]
    passed = [value for name, value in pairs if name.lower() == _FORWARDED]
    passed += [client] if client else []
    return [*kept, ("X-Forwarded-For", ", ".join(passed))] if passed else kept


def response_block(received: Pairs, ours: Pairs) -> bytes:
    """The header lines for the client: `ours` and the endpoint's, sorted; ours first of a name."""
    theirs = [
        (b"-".join(part.capitalize() for part in name.split(b"-")), value)
        for name, value in received
        if name.lower() not in HOP_BY_HOP_HEADERS
    ]
    return header_block(tuple(sorted([*ours, *theirs], key=lambda pair: pair[0])))


MAX_BUFFERED_BODY_BYTES: Final = 512
"""Bytes; a shorter body of unknown length is sent as a whole, with its length. So a watch shows
nothing before its event."""


async def relay(
    head: Head, response: aiohttp.ClientResponse, cors: Cors, reply: ResponseWriter
) -> None:
    """Send the response; one that breaks off ends where it does, as in etcd."""
    status, minor = response.status, min(head.minor, 1)
    bodiless = head.method == b"HEAD" or status in (204, 304)
    measured = bodiless or "Content-Length" in response.headers
    kept = b""
    while not measured and len(kept) < MAX_BUFFERED_BODY_BYTES and (data := await _next(response)):
        kept += data
    is_long = len(kept) >= MAX_BUFFERED_BODY_BYTES
    stays = head.fields.keep_alive and (minor > 0 or not (bodiless or is_long))
    lines = response_block(
        response.raw_headers, header_pairs(cors.header_lines(head.fields.origin))
    )
    if not (measured or is_long):
        lines += b"Content-Length: %d\r\n" % len(kept)
    if minor and not stays:
        lines += b"Connection: close\r\n"
    elif stays and not minor:
        lines += b"Connection: keep-alive\r\n"
    framed = chunk if is_long and minor else bytes
    if framed is chunk:
        lines += b"Transfer-Encoding: chunked\r\n"
    phrase = REASON_PHRASES.get(status, b"status code %d" % status)
    first = b"HTTP/1.%d %d %b\r\n%b\r\n" % (minor, status, phrase, lines)
    reply.write(first + framed(kept) if kept else first)
    while data := await _next(response):
        reply.write(framed(data))
        await reply.drained()
    if framed is chunk:
        reply.write(LAST_CHUNK)
    reply.finish_response(keep_alive=stays and not (measured and response.content.exception()))


async def _next(response: aiohttp.ClientResponse) -> bytes:
    """Some of the body, empty at its end."""
    try:
        return await response.content.readany()
    except (aiohttp.ClientError, OSError, TimeoutError):
        return b""


async def run_proxy(config: Config) -> signal.Signals:
    """Serve until a signal comes, which is returned.

    Raises OSError if an address or the directory cannot be used, TlsError, DiscoveryError and
    Stopped.
    """
    log.info("this proxy supports v2 API only!", notice=True)
    for_clients = TlsContexts(client_settings(config))
    among_peers = TlsContexts(peer_settings(config))
    own = for_clients.settings
    to_members = for_clients if own.cert_file or own.trusted_ca_file else among_peers
    listening = bind(config.listen_client_urls)
    path = Path(config.data_dir, PROXY_DIRECTORY, "cluster")
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    peer_urls = await _peer_urls(config, path)
    async with AsyncExitStack() as stack:
        session = await stack.enter_async_context(_session())
        endpoints = Upstreams(config, tuple(peer_urls), path, session, among_peers)
        await unless_stopped(endpoints.refresh())
        following = asyncio.ensure_future(endpoints.refresh_periodically())
        stack.callback(following.cancel)
        site, crowd = ProxyHandler(config, endpoints, to_members), ConnectionLimiter()
        stack.callback(crowd.close)
        for server in await serve(listening, partial(Http1Connection, site, crowd), for_clients):
            stack.callback(server.close)
        for url in config.listen_client_urls:
            log.info(f"v2 proxy started listening on client requests on {url}")
        stop = stop_signal()
        stack.callback(asyncio.ensure_future(run_watchdog()).cancel)
        notify("READY=1\nSTATUS=forwarding to members")
        await asyncio.wait((stop, following), return_when=asyncio.FIRST_COMPLETED)
        notify("STOPPING=1")
        if not stop.done():
            following.result()
        return stop.result()


def _session() -> aiohttp.ClientSession:
    """Responses come as they are: no cookies are kept, nothing is decoded, no number is too big."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_TIMEOUT_SECONDS),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        max_line_size=1 << 20,
        max_field_size=1 << 20,
    )


async def _peer_urls(config: Config, path: Path) -> Sequence[str]:
    """Those that were kept, or else those of the configuration."""
    kept = read_peer_urls(path)
    if kept is None:
        found = await unless_stopped(discover_peer_urls(config))
        log.info(f"using peer urls {found}")
        return found
    if config.discovery or config.discovery_srv:
        log.warning(f"discovery ignored: a valid cluster file was found at {path}")
    log.info(f"using peer urls {list(kept)} from cluster file {path}")
    return kept
