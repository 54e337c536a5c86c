"""Calls to one member of the source. Only `set_fence` changes anything there."""

import ipaddress
import math
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from itertools import pairwise
from typing import Final, Self

import msgspec

from vard_http._backup.hidden_nodes import find_hidden
from vard_http._backup.http_server import HttpServer, read_start
from vard_http._config import Config
from vard_http._config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http._dial.grpc import Call, CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.tls import Tls
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.fences import OWNER_METADATA
from vard_http._protobuf.protobuf import Message
from vard_http._standby.errors import Interrupted
from vard_http._standby.messages import PATH, Status
from vard_http._standby.tasks import all_of, now
from vard_http._statemachine.mvcc.standby.state import SourceMember, StandbyState

TIMEOUT_SECONDS: Final = 5.0
"""A member that is silent for this long during a short call is left for the next one."""

MAX_MESSAGE_BYTES: Final = 128 << 20
"""etcd sends up to 1,000 revisions at once. Beyond this size they are read from a snapshot."""

ALL_KEYS: Final = b"\0"
"""As a key, this is the smallest one. As the end of a range, it means that there is none."""

_SLOWEST_SCAN_BYTES_PER_SECOND: Final = 1 << 20
_MIN_SCAN_SECONDS: Final = 30.0
CONCURRENT_CALLS: Final = 200

_NEEDS_LOGIN: Final = re.compile("invalid auth token|user name is empty|revision .* is old")
_AUTH_IS_OFF: Final = "authentication is not enabled"


class _Variables(msgspec.Struct):
    cmdline: list[str]


@dataclass(frozen=True)
class Source:
    urls: Sequence[str]
    tls: Tls
    user: str
    password: str = field(repr=False)
    quota_bytes: int = 0
    """The operator's word, for a source that does not report its quota."""
    tokens: dict[str, str] = field(default_factory=dict, repr=False)
    """The last token of each URL. A login costs the source a bcrypt hash and a log entry."""
    without_v2_keys: set[tuple[str | None, ...]] = field(default_factory=set, repr=False)
    """The cluster IDs and v2 indexes at which a search has found none. That can take a second."""

    @classmethod
    def of(cls, config: Config) -> Self:
        user, password = config.standby_user, config.standby_password
        if not password:
            user, _, password = user.partition(":")
        tls = Tls(
            config.standby_cacert or None, config.standby_cert or None, config.standby_key or None
        )
        return cls(config.standby_of, tls, user, password, config.standby_source_quota_bytes)

    def anonymous(self) -> Self:
        return replace(self, user="", password="", tokens={})

    def may_be_at(self, url: str) -> bool:
        """Returns whether `url` can lead to the source from this machine.

        A remote member that advertises "localhost" does not mean the standby's machine.
        """
        return not is_local(url) or any(map(is_local, self.urls))

    def trusts(self, url: str) -> bool:
        """Returns whether `url` may get the password, and be followed."""
        is_downgrade = not uses_tls(url) and any(map(uses_tls, self.urls))
        return url in self.urls or (self.may_be_at(url) and not is_downgrade)

    def urls_in(self, state: StandbyState) -> list[str]:
        """Returns the configured and the advertised URLs. Those that pass a fence come first."""
        advertised = (url for member in state.source_members for url in member.client_urls)
        urls = filter(self.trusts, dict.fromkeys([*self.urls, *advertised]))
        return sorted(urls, key=lambda url: url not in state.fence_urls)

    @asynccontextmanager
    async def connect(self, url: str) -> AsyncIterator[SourceConnection]:
        """Yields a connection to the member at `url`.

        Reads the certificates again, so that renewed ones take effect.
        """
        settings = ChannelSettings(
            tls=self.tls.context() if uses_tls(url) else None,
            dial_seconds=TIMEOUT_SECONDS,
            request_seconds=TIMEOUT_SECONDS,
            max_message_bytes=MAX_MESSAGE_BYTES,
        )
        with closing(await Channel.open(url, settings)) as channel:
            yield SourceConnection(self, url, channel)

    def _http(self, url: str) -> HttpServer:
        user = self.user if self.trusts(url) else ""
        return HttpServer(url, self.tls, TIMEOUT_SECONDS, user, self.password)

    async def get(self, url: str, path: str) -> tuple[int, bytes]:
        """Returns the status and the start of the body of an HTTP response. Raises OSError."""
        return await self._http(url).get(path)

    async def try_get(self, url: str, path: str) -> tuple[int | None, bytes]:
        """Returns the status and the body as `get` does, but raises no OSError.

        The status is None without a response, as from a port that serves only gRPC.
        """
        with suppress(OSError):
            return await self.get(url, path)
        return None, b""

    async def flags(self, url: str) -> dict[str, str]:
        """Returns the member's flags, if it shows them. Its environment and file are unknown."""
        try:
            _, body = await self.get(url, "/debug/vars")
            words = msgspec.json.decode(body, type=_Variables).cmdline
        except OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return {}
        flags = {}
        for word, following in pairwise([*words, ""]):
            if word.startswith("-"):
                name, has_value, value = word.lstrip("-").partition("=")
                flags[name] = value if has_value else following
        return flags

    async def standby_status(self, url: str) -> Status | None:
        """Returns what `vardctl standby status` would get, or None unless vard_http serves it."""
        code, body = await self.try_get(url, PATH)
        with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return msgspec.json.decode(body, type=Status) if code == HTTPStatus.OK else None
        return None

    async def has_v2_keys(self, url: str) -> bool | None:
        """Returns whether the member has v2 keys, hidden or not, or None if that cannot be told."""
        server = self._http(url)
        with suppress(OSError):
            async with server.open("/v2/keys/") as response:
                is_listed = b'"nodes":' in await read_start(response)
            if response.status != HTTPStatus.OK:
                return False if response.status == HTTPStatus.NOT_FOUND else None
            if is_listed:
                return True
            state = tuple(map(response.headers.get, ("x-etcd-cluster-id", "x-etcd-index")))
            if state not in self.without_v2_keys:
                hidden = await find_hidden(server)
                if hidden != set():
                    return None if hidden is None else True
                self.without_v2_keys.add(state)
            return False
        return None

    async def has_one_address(self, url: str) -> bool:
        """Returns whether the member accepts no request once its port at `url` has closed.

        After SIGTERM, etcd closes its addresses up to 7 s apart. vard_http closes all at once.
        """
        return count_addresses(await self.flags(url)) == 1 or await self.is_vard_http(url)

    async def is_vard_http(self, url: str) -> bool:
        """Returns whether the member shows that it is vard_http, which may claim etcd's version."""
        status, _ = await self.anonymous().try_get(url, PATH)
        return status not in (None, HTTPStatus.NOT_FOUND)


class SourceConnection:
    """Makes gRPC calls to one member of the source.

    Its methods raise CallFailed and Interrupted.
    """

    def __init__(self, source: Source, url: str, channel: Channel) -> None:
        self.source = source
        self.url = url
        self.round_trip_seconds = math.inf
        """The duration of the fastest call so far."""
        self._channel = channel
        self._token = source.tokens.get(url)
        """Is None before the first login, and empty if that was not needed."""
        self._may_ask_auth_status = False

    @property
    def has_jwt(self) -> bool:
        """Returns whether the member has issued a JWT as its token.

        Every JWT begins with the base64 of a brace and a quote.
        """
        return bool(self._token and self._token.startswith("eyJ") and self._token.count(".") > 1)

    @property
    def _credentials(self) -> dict[str, str]:
        return {"token": self._token} if self._token else {}

    async def call[M: Message](
        self,
        method: str,
        request: Message,
        response: type[M],
        timeout: float | None = None,
        *,
        metadata: Mapping[str, str] | None = None,
    ) -> M:
        """Makes a unary call, and returns its response.

        Logs in before the first call, and again if the token is rejected.
        """

        async def send() -> M:
            path = f"/etcdserverpb.{method}"
            headers = {**self._credentials, **(metadata or {})}
            started = now()
            result = await self._channel.call(
                path, request, response, metadata=headers, timeout=timeout
            )
            self.round_trip_seconds = min(self.round_trip_seconds, now() - started)
            return result

        if self._token is not None:
            try:
                return await send()
            except CallFailed as error:
                needs_login = _NEEDS_LOGIN.search(str(error))
                # A restored etcd hangs on a token whose index is ahead of its log.
                if needs_login or error.code == Code.DEADLINE_EXCEEDED:
                    self.source.tokens.pop(self.url, None)
                if not needs_login:
                    raise
        has_user = self.source.user and self.source.trusts(self.url)
        self._token = await self._log_in() if has_user else ""
        if self._token:
            self.source.tokens[self.url] = self._token
        return await send()

    async def _log_in(self) -> str:
        """Logs in and returns the token, which is empty while auth is off.

        A learner issues none, but accepts the others'.
        """
        request = admin.AuthenticateRequest(name=self.source.user, password=self.source.password)
        path = "/etcdserverpb.Auth/Authenticate"
        try:
            return (await self._channel.call(path, request, admin.AuthenticateResponse)).token
        except CallFailed as error:
            if _AUTH_IS_OFF in str(error):
                return ""
            if "learner" in str(error):
                return next(reversed(self.source.tokens.values()), "")
            raise

    async def echo(self) -> None:
        """Makes a round trip that takes none of the member's locks: the method does not exist."""
        try:
            await self._channel.call("/vard.Standby/Echo", pb.StatusRequest(), pb.Headed)
        except CallFailed as error:
            if is_unreachable(error):
                raise

    def stream[M: Message](
        self, method: str, response: type[M], timeout: float | None = None
    ) -> Call[M]:
        """Opens a streaming call. A unary call must precede it, which renews the token."""
        path = f"/etcdserverpb.{method}"
        return self._channel.stream(path, response, metadata=self._credentials, timeout=timeout)

    async def header(self) -> pb.ResponseHeader:
        """Returns the response header of a linearizable read.

        The member has therefore applied every acknowledged write afterwards.
        """
        request = pb.RangeRequest(ALL_KEYS, count_only=True)
        return header_of(await self.call("KV/Range", request, pb.RangeResponse))

    async def anonymous_cluster_id(self) -> int:
        """Returns the member's cluster ID, without sending credentials.

        With auth enabled, only the rejection of a watch still has a header.
        """
        path = "/etcdserverpb.Watch/Watch"
        async with self._channel.stream(path, pb.WatchResponse, timeout=TIMEOUT_SECONDS) as watch:
            await watch.send(pb.WatchRequest(pb.WatchCreateRequest(ALL_KEYS)))
            async for response in watch:
                return header_of(response).cluster_id
        raise Interrupted(f"{self.url} does not show its cluster ID")

    async def status(self) -> pb.StatusResponse:
        return await self.call("Maintenance/Status", pb.StatusRequest(), pb.StatusResponse)

    async def count_keys(self) -> int:
        request = pb.RangeRequest(ALL_KEYS, ALL_KEYS, count_only=True)
        return (await self.call("KV/Range", request, pb.RangeResponse)).count

    async def quota_bytes(self) -> int | None:
        """Returns the member's quota: a negative number if it has none, and None if unknown."""
        return (
            (await self.status()).dbSizeQuota
            or await self.metric("etcd_server_quota_backend_bytes")
            or self.source.quota_bytes
            or None
        )

    async def alarm_bytes(self) -> int | None:
        """Works like `quota_bytes`, but --quota-mode=recover raises no alarm at any size."""
        recovers = await self.metric('vard_live_data_ratio{limit="quota"}') is not None
        return -1 if recovers else await self.quota_bytes()

    async def scan_seconds(self) -> float:
        """Returns how long the member may be silent while it reads its whole database."""
        return _MIN_SCAN_SECONDS + (await self.status()).dbSize / _SLOWEST_SCAN_BYTES_PER_SECOND

    async def compacted_beyond(self, revision: int) -> int:
        """Returns the compaction revision if it is above `revision` and above 1, or else 0."""
        request = pb.RangeRequest(ALL_KEYS, revision=max(1, revision), count_only=True)
        try:
            await self.call("KV/Range", request, pb.RangeResponse)
        except CallFailed as error:
            if "compacted" not in str(error):
                raise
        else:
            return 0
        # Only the cancellation of a watch reports the revision.
        async with self.stream("Watch/Watch", pb.WatchResponse, _MIN_SCAN_SECONDS) as watch:
            await watch.send(pb.WatchRequest(pb.WatchCreateRequest(ALL_KEYS, start_revision=1)))
            async for response in watch:
                if response.compact_revision:
                    return response.compact_revision
        raise Interrupted("the source did not report its compaction")

    async def members(self) -> tuple[SourceMember, ...]:
        """Returns the source's members, sorted by ID.

        Returns none for etcd's gRPC proxy, which lists only itself, without an ID.
        """
        request = pb.MemberListRequest()
        listed = await self.call("Cluster/MemberList", request, pb.MemberListResponse)
        return tuple(
            SourceMember(member.ID, member.name, tuple(member.clientURLs), tuple(member.peerURLs))
            for member in sorted(listed.members, key=lambda member: member.ID)
            if member.ID
        )

    async def lease_ids(self) -> set[int]:
        await self.header()  # The list is made from the member's own state.
        request = pb.LeaseLeasesRequest()
        listed = await self.call("Lease/LeaseLeases", request, pb.LeaseLeasesResponse)
        return {lease.ID for lease in listed.leases}

    async def granted_ttls(self, ids: Sequence[int]) -> dict[int, int]:
        """Returns the granted TTL of each lease by its ID.

        Leaves out the leases that have ended.
        """
        ttls: dict[int, int] = {}
        for start in range(0, len(ids), CONCURRENT_CALLS):
            requests = map(pb.LeaseTimeToLiveRequest, ids[start : start + CONCURRENT_CALLS])
            responses = await all_of(
                self.call("Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
                for request in requests
            )
            ttls |= {
                response.ID: response.grantedTTL
                for response in responses
                if response.grantedTTL > 0
            }
        return ttls

    async def auth_status(self) -> admin.AuthStatusResponse | None:
        """Returns the source's auth status.

        Returns None if a member may be etcd 3.4, which lacks the method. 3.5 puts the request into
        the log, and 3.4 panics on that entry, again at every restart.
        """
        if not self._may_ask_auth_status:
            if (await self.status()).version.startswith("3.5.") and await self._may_have_3_4():
                return None
            self._may_ask_auth_status = True
        try:
            request = admin.AuthStatusRequest()
            return await self.call("Auth/AuthStatus", request, admin.AuthStatusResponse)
        except CallFailed as error:
            if error.code != Code.UNIMPLEMENTED:
                raise
            return None

    async def exported_auth_revision(self) -> int | None:
        await self.header()  # The metric shows the member's own state.
        return await self.metric("etcd_debugging_auth_revision")

    async def _may_have_3_4(self) -> bool:
        with suppress(OSError):
            _, body = await self.source.get(self.url, "/version")
            if b'"etcdcluster"' in body:
                return b'"etcdcluster":"3.5.' not in body
        # With --listen-client-http-urls, this port serves only gRPC.
        own_id = header_of(await self.status()).member_id
        members = await self.members()
        others = (member for member in members if member.id != own_id)
        return not members or any(await all_of(map(self._may_be_3_4, others)))

    async def _may_be_3_4(self, member: SourceMember) -> bool:
        for url in member.client_urls:
            with suppress(CallFailed):
                async with self.source.connect(url) as connection:
                    status = await connection.status()
                if header_of(status).member_id == member.id:
                    return status.version.startswith("3.4.")
        return True

    async def accepts_logins(self) -> bool:
        try:
            return bool(await self._log_in())
        except CallFailed as error:
            if "authentication failed" not in str(error):
                raise
            return True

    async def metric(self, name: str) -> int | None:
        _, body = await self.source.try_get(self.url, "/metrics")
        pattern = rb"^%b (-?\d+(\.\d+)?(e[+-]\d\d)?)$" % re.escape(name.encode())
        found = re.search(pattern, body, re.MULTILINE)
        return int(float(found[1])) if found else None

    async def alarms(self) -> set[tuple[int, int]]:
        listed = await self.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
        return {(each.alarm, each.memberID) for each in listed.alarms}

    async def set_fence(self, action: pb.AlarmAction, fence: int) -> None:
        """Raises or removes the caller's own fence."""
        request = pb.AlarmRequest(action, fence, pb.AlarmType.CORRUPT)
        metadata = {OWNER_METADATA: "1"}
        await self.call("Maintenance/Alarm", request, pb.AlarmResponse, metadata=metadata)


def count_addresses(flags: Mapping[str, str]) -> int:
    """Returns at how many addresses a member serves clients, or 0 if its flags do not say."""
    if not (urls := flags.get("listen-client-urls")):
        return 0
    http_urls = flags.get("listen-client-http-urls", "")
    return len(set(f"{urls},{http_urls}".split(",")) - {""})


def header_of(response: pb.Headed) -> pb.ResponseHeader:
    if response.header is None:
        raise Interrupted("the source sent a response without a header")
    return response.header


def is_unreachable(error: Exception) -> bool:
    codes = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
    return isinstance(error, CallFailed) and error.code in codes


def is_denial(error: Exception | str) -> bool:
    denials = ("permission denied", "user name", "authentication failed")
    return any(words in str(error) for words in denials)


def uses_tls(url: str) -> bool:
    return scheme_of(url) in ("https", "unixs")


def is_local(url: str) -> bool:
    """Returns whether `url` leads to whichever machine uses it."""
    host = address_of(url).rpartition(":")[0].strip("[]")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or scheme_of(url) in UNIX_SCHEMES
    return address.is_loopback or address.is_unspecified
