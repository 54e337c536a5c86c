"""Calls from member to member: a POST with JSON to the peer port.

Every call names its cluster, its incarnation and its addressee in headers. A receiver that differs
responds with 421 (`_api/http/peers.py`).

A frequent call avoids HTTP where it can, and goes on Raft's connection (`_peer/queries.py`).

Without peer TLS, anyone may reach the peer port. A call that acts for an authorized client is
therefore *confirmed*: the receiver posts its body back to the sender, at a peer URL from the log,
and gets 200 only while the sender waits for that very call. The body has a random nonce, so nobody
else can write one that would be confirmed.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any, Final

import msgspec

from vard_http._dial.errors import describe_error
from vard_http._dial.http import HttpClient, Request, Response
from vard_http._peer.queries import OutgoingQueries
from vard_http._util.randomness import secure_rng
from vard_http._util.units import NANOSECONDS_PER_SECOND

CONFIRM_PATH: Final = b"/vard/insight/confirm"
"""The reports were the first to use it, and its name is a format."""

CONFIRM_TIMEOUT_SECONDS: Final = 5.0

SENDER_HEADER: Final = "x-server-from"
"""The link proxy of a local cluster reads it. A member must not, because anybody can send it."""

TIME_HEADER: Final = "x-vard-time"
"""A rejection at CONFIRM_PATH has the member's time here, in nanoseconds since 1970."""

_NONCE_BYTES: Final = 16
_DECODE_ERRORS: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


class CallFailed(Exception):
    """The call has no reply. It may have been executed all the same."""


class Unreachable(CallFailed):
    """The member has given no valid response at any of its URLs."""


class Unsupported(CallFailed):
    """The member does not serve the method, for example because that feature is off."""


class Rejected(CallFailed):
    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"status {status}: {body.strip()!r}")
        self.status = status
        self.body = body


@dataclass(frozen=True)
class PeerMethod[Query, Reply]:
    """Describes a call that one member can make to another.

    The path and both types are formats between versions. A call must be safe to repeat.
    """

    path: bytes
    query_type: type[Query]
    reply_type: type[Reply]
    max_reply_bytes: int = 1 << 20
    timeout_seconds: float | None = None
    """Is shared by the member's URLs. Without it, the caller limits the time."""
    is_confirmed: bool = False
    """If so, the query names its sender and has a `new_nonce`."""
    is_frequent: bool = False
    """If so, a short query prefers Raft's connection. Its reply must be short too."""

    def decode_query(self, body: bytes) -> Query | None:
        """Decodes the JSON of a query. Returns None for an invalid body."""
        try:
            return msgspec.json.decode(body, type=self.query_type)
        except _DECODE_ERRORS:
            return None

    def decode_reply(self, status: int, body: bytes) -> Reply:
        """Decodes a reply. Raises CallFailed for an error status or an invalid body."""
        if status == HTTPStatus.NOT_FOUND:
            raise Unsupported(f"the member does not serve {self.path.decode()}")
        if status != HTTPStatus.OK:
            raise Rejected(status, body)
        try:
            return msgspec.json.decode(body, type=self.reply_type)
        except _DECODE_ERRORS as error:
            raise Unreachable(f"invalid reply: {error}") from None

    async def post(
        self, client: HttpClient, url: str, body: bytes, headers: Sequence[tuple[str, str]] = ()
    ) -> tuple[Response, bytes]:
        """Asks whoever listens at `url`. Raises OSError or ValueError."""
        request = Request("POST", url, self.path.decode(), headers, body, repeatable=True)
        response = await client.send(request)
        return response, await response.read(self.max_reply_bytes)


_CONFIRM: Final = PeerMethod(
    CONFIRM_PATH, msgspec.Raw, msgspec.Raw, timeout_seconds=CONFIRM_TIMEOUT_SECONDS
)


def new_nonce() -> str:
    return secure_rng.randbytes(_NONCE_BYTES).hex()


class PeerCalls:
    """One member's calls to the others, over shared connections."""

    def __init__(
        self,
        client: HttpClient,
        cluster_id: int,
        me: int,
        get_incarnation_id: Callable[[], int],
        urls_of: Callable[[int], Sequence[str]],
        queries_to: Callable[[int], OutgoingQueries | None] = lambda member: None,
    ) -> None:
        self._queries_to = queries_to
        self._client = client
        self._cluster_id = cluster_id
        self._me = me
        self._get_incarnation_id = get_incarnation_id
        self._urls_of = urls_of
        self._pending: list[bytes] = []

    async def call[Query, Reply](
        self, member: int, method: PeerMethod[Query, Reply], query: Query
    ) -> Reply:
        """Calls `method` on `member` and returns its reply.

        Raises Unreachable, Unsupported or Rejected.
        """
        queries = self._queries_to(member) if method.is_frequent else None
        if queries is not None and queries.accepts(body := msgspec.json.encode(query)):
            try:
                async with asyncio.timeout(method.timeout_seconds):
                    reply = await queries.ask(method.path, body)
            except OSError as error:
                raise Unreachable(describe_error(error)) from None
            return method.decode_reply(reply.status, reply.body)
        response, body = await self.exchange(member, method, query)
        return method.decode_reply(response.status, body)

    async def exchange[Query](
        self, member: int, method: PeerMethod[Query, Any], query: Query
    ) -> tuple[Response, bytes]:
        """Returns the response and its body, whatever the status. Raises Unreachable."""
        body = msgspec.json.encode(query)
        if not method.is_confirmed:
            return await self._try_urls(member, method, body)
        self._pending.append(body)
        try:
            return await self._try_urls(member, method, body)
        finally:
            self._pending.remove(body)

    async def read_clock(self, member: int) -> tuple[int, int] | None:
        """Implements `peer_clocks.ReadClock`. 0.14 tells its time only in whole seconds."""
        try:
            # A member rejects this at once, and the rejection has its time.
            response, _ = await self.exchange(member, _CONFIRM, msgspec.Raw(b"null"))
            if exact := response.headers.get(TIME_HEADER):
                return int(exact), int(exact)
            seconds = int(parsedate_to_datetime(response.headers.get("date", "")).timestamp())
        except Unreachable, ValueError:
            return None
        return seconds * NANOSECONDS_PER_SECOND, (seconds + 1) * NANOSECONDS_PER_SECOND

    async def _try_urls(
        self, member: int, method: PeerMethod[Any, Any], body: bytes
    ) -> tuple[Response, bytes]:
        urls = self._urls_of(member)
        headers = [*self._address(member), (SENDER_HEADER, f"{self._me:x}")]
        reason = "not a member"
        for url in urls:
            seconds = method.timeout_seconds and method.timeout_seconds / len(urls)
            try:
                async with asyncio.timeout(seconds):
                    response, content = await method.post(self._client, url, body, headers)
            except (OSError, ValueError) as error:
                reason = f"{url}: {describe_error(error)}"
                continue
            if response.status != HTTPStatus.MISDIRECTED_REQUEST:
                return response, content
            reason = f"{url}: another member is listening there"
        raise Unreachable(reason)

    def _address(self, member: int) -> list[tuple[str, str]]:
        ids = {
            "x-etcd-cluster-id": self._cluster_id,
            "x-vard-history-id": self._get_incarnation_id(),
            "x-raft-to": member,
        }
        return [(name, f"{value:x}") for name, value in ids.items() if value]

    def is_addressee(self, headers: Mapping[bytes, bytes]) -> bool:
        """Returns whether a call's headers name this cluster, this incarnation and this member.

        An ID that either side does not have is not compared.
        """
        own = self._address(self._me)
        return all(headers.get(name.encode()) in (None, value.encode()) for name, value in own)

    def is_pending(self, body: bytes) -> bool:
        return body in self._pending

    async def is_confirmed_by(self, sender: int, body: bytes) -> bool:
        try:
            response, _ = await self._try_urls(sender, _CONFIRM, body)
        except Unreachable:
            return False
        return response.status == HTTPStatus.OK
