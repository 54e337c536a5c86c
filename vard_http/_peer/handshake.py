"""Encodes and parses the HTTP/1.1 upgrade that opens a peer connection.

The request names the cluster, the sender and the receiver, in the headers that etcd's peer streams
use. Because it is HTTP, the same port can serve `/members` and `/version`, and a client that
connects by mistake gets a readable error.

These headers are not etcd's:

| header | in a request | in the response |
| --- | --- | --- |
| X-Vard-History | the sender's `IncarnationClaim`, as JSON | |
| X-Vard-Stream | the stream to continue, or `new` | the stream, and the offset to continue at |
| X-Vard-Reverse | this is an offer (reverse.py) | offers are accepted from this sender |
| X-Vard-Queries | | the receiver serves queries (queries.py) |

Only a bulk connection has a stream.
"""

import re
from collections.abc import Mapping

import msgspec

from vard_http.raft import NOBODY
from vard_http.raft.incarnation import IncarnationClaim

PATH = "/vard/raft"
PROTOCOL = "vard-raft/1"
MAX_HEAD_BYTES = 8192

CLUSTER_MISMATCH = "cluster ID mismatch"
MEMBER_MISMATCH = "ignored streaming request; ID mismatch"
"""Start scripts look for these two texts of etcd's in the log."""

TOO_OLD = (
    "runs a release before 0.14, which cannot be in a cluster with this one: upgrade through 0.14,"
    " or stop all members and upgrade them together"
)
"""Follows the name of a member, in its own log and in those of its peers."""

HEAD_END = b"\r\n\r\n"
"""An empty line ends the head of an HTTP message."""

_ID = re.compile(r"[0-9a-fA-F]{1,16}")
_STATUS = re.compile(r"[0-9]{3}")
_STREAM_POSITION = re.compile(r"([0-9a-f]{1,64}) ([0-9]{1,19})")

NEW_STREAM = "new"

_REVERSE_HEADER = "X-Vard-Reverse: 1\r\n"
_QUERIES_HEADER = "X-Vard-Queries: 1\r\n"
_UPGRADE_MISSING = (
    f"this path speaks {PROTOCOL} only: a proxy between peers must use HTTP/1.1 and pass on the"
    " Upgrade and Connection headers (nginx: proxy_http_version 1.1;"
    " proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;)"
)

_REJECTION_PHRASES = {400: "Bad Request", 410: "Gone", 412: "Precondition Failed"}
"""A member rejects a handshake only with these statuses."""

NO_DATA = "this member has no data yet"
"""The peer port of a member that is waiting for its data responds with this, and status 503."""

_GATEWAY_ERRORS = (502, 503, 504)
_PROXY_REMEDY = (
    f"let it forward the peer port as plain TCP, or allow the HTTP/1.1 upgrade to {PROTOCOL}"
    " (a service mesh: `appProtocol: tcp` on the Service's port; Envoy: `upgrade_configs`)"
)


class Handshake(msgspec.Struct, frozen=True):
    """Identifies the cluster and both ends of a connection.

    `urls` are the peer URLs that the sender claims. The receiver never connects to them, and only
    compares them with the URLs in its log.
    """

    cluster_id: int
    source: int
    target: int
    urls: tuple[str, ...] = ()
    stream: str = ""
    is_offer: bool = False
    claim: IncarnationClaim = IncarnationClaim()


class Acceptance(msgspec.Struct, frozen=True):
    """The response to a handshake. Only that of a bulk connection has a `stream`."""

    stream: str = ""
    offset: int = 0
    accepts_offers: bool = False
    serves_queries: bool = False


class HandshakeRejected(Exception):
    """The receiver has rejected the connection with the HTTP status `status`."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


def too_old(member: int, remark: str = "") -> HandshakeRejected:
    """Returns the rejection of a member whose release is too old.

    Every release logs the reason for a 412, keeps its data and tries again.
    """
    return HandshakeRejected(412, f"member {member:x} {TOO_OLD}{remark}")


def encode_request(handshake: Handshake, host: str) -> bytes:
    """Returns the upgrade request that opens a connection."""
    stream = f"X-Vard-Stream: {handshake.stream}\r\n" if handshake.stream else ""
    reverse = _REVERSE_HEADER if handshake.is_offer else ""
    return (
        f"GET {PATH} HTTP/1.1\r\n"
        f"Host: {host}\r\n"
        f"Connection: Upgrade\r\n"
        f"Upgrade: {PROTOCOL}\r\n"
        f"X-Etcd-Cluster-Id: {handshake.cluster_id:x}\r\n"
        f"X-Raft-To: {handshake.target:x}\r\n"
        f"X-Server-From: {handshake.source:x}\r\n"
        f"X-PeerURLs: {','.join(handshake.urls)}\r\n"
        f"X-Vard-History: {msgspec.json.encode(handshake.claim).decode()}\r\n"
        f"{stream}{reverse}\r\n"
    ).encode()


def parse_request(head: bytes) -> Handshake:
    """Parses an upgrade request. Raises HandshakeRejected if `head` is not a valid one."""
    line, headers = _parse_head(head)
    if line != f"GET {PATH} HTTP/1.1" or headers.get("upgrade") != PROTOCOL:
        raise HandshakeRejected(400, _UPGRADE_MISSING)
    try:
        handshake = Handshake(
            cluster_id=_parse_id(headers["x-etcd-cluster-id"]),
            source=_parse_id(headers["x-server-from"]),
            target=_parse_id(headers["x-raft-to"]),
            urls=tuple(url for url in headers.get("x-peerurls", "").split(",") if url),
            stream=headers.get("x-vard-stream", ""),
            is_offer="x-vard-reverse" in headers,
            claim=msgspec.json.decode(headers.get("x-vard-history", "{}"), type=IncarnationClaim),
        )
    except (msgspec.DecodeError, RecursionError) as error:
        raise HandshakeRejected(400, "the handshake has an invalid X-Vard-History") from error
    except (KeyError, ValueError) as error:
        raise HandshakeRejected(400, "the handshake names no cluster or server") from error
    if "x-vard-history" not in headers:
        raise too_old(handshake.source)
    return handshake


def check(handshake: Handshake, *, cluster_id: int, me: int, removed: frozenset[int]) -> None:
    """Raises HandshakeRejected, with etcd's status, if this member must reject the connection."""
    if handshake.cluster_id != cluster_id:
        raise HandshakeRejected(412, f"{CLUSTER_MISMATCH} (want {cluster_id:x})")
    if handshake.source in removed:
        raise HandshakeRejected(410, "the member has been permanently removed from the cluster")
    if handshake.target != me:
        raise HandshakeRejected(412, f"{MEMBER_MISMATCH}: this is server {me:x}")
    if handshake.source in (NOBODY, me):
        raise HandshakeRejected(412, f"server {handshake.source:x} is not a valid peer")


def encode_acceptance(acceptance: Acceptance) -> bytes:
    head = f"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n"
    if acceptance.stream:
        head += f"X-Vard-Stream: {acceptance.stream} {acceptance.offset}\r\n"
    if acceptance.accepts_offers:
        head += _REVERSE_HEADER
    if acceptance.serves_queries:
        head += _QUERIES_HEADER
    return f"{head}\r\n".encode()


def encode_rejection(error: HandshakeRejected) -> bytes:
    """Returns the HTTP response for a rejected handshake."""
    body = f"{error}\n".encode()
    return (
        f"HTTP/1.1 {error.status} {_REJECTION_PHRASES[error.status]}\r\n"
        f"Content-Type: text/plain; charset=utf-8\r\n"
        f"Connection: close\r\n"
        f"Content-Length: {len(body)}\r\n\r\n"
    ).encode() + body


def parse_response(response: bytes) -> Acceptance:
    """Parses the response to a handshake.

    Raises HandshakeRejected unless `response` accepts the upgrade.
    """
    head, _, body = response.partition(HEAD_END)
    line, headers = _parse_head(head)
    status = line.split(" ")[1] if line.count(" ") else ""
    if status == "101" and headers.get("upgrade") == PROTOCOL:
        position = _STREAM_POSITION.fullmatch(headers.get("x-vard-stream", ""))
        stream, offset = position.groups() if position else ("", "0")
        return Acceptance(
            stream, int(offset), "x-vard-reverse" in headers, "x-vard-queries" in headers
        )
    code = int(status) if _STATUS.fullmatch(status) else 400
    raise HandshakeRejected(code, f"the response was {line!r}: {body.decode('latin-1').strip()}")


def proxy_advice(rejection: HandshakeRejected) -> str | None:
    """Returns the cause and the remedy if a rejection is not one that a peer port sends."""
    if rejection.status in _REJECTION_PHRASES or NO_DATA in str(rejection):
        return None
    if rejection.status in _GATEWAY_ERRORS:
        return f"a proxy in front of the peer has failed; if the peer is running, {_PROXY_REMEDY}"
    return (
        "a proxy between the members has refused the connection, unless this is not a peer URL;"
        f" {_PROXY_REMEDY}"
    )


def _parse_id(text: str) -> int:
    if not _ID.fullmatch(text):
        raise ValueError(f"invalid id: {text!r}")
    return int(text, 16)


def _parse_head(head: bytes) -> tuple[str, Mapping[str, str]]:
    """Returns the first line of an HTTP head, and its headers by lowercase name."""
    line, *rest = head.decode("latin-1").split("\r\n")
    pairs = (field.partition(":") for field in rest if field)
    return line, {name.strip().lower(): value.strip() for name, _, value in pairs}
