"""Reads a v2 subtree from a cluster for `vardctl dump` and `vardctl load`.

A recursive GET omits hidden nodes and replaces bytes that are not UTF-8. The subtree is therefore
taken from a member's backup if possible, and from a listing only as a fallback.
"""

import time
from collections.abc import Iterable
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Final, Literal
from urllib.parse import quote

import msgspec

from vard_http._backup import TransferError, subtree
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.client import ApiError, Client, InvalidAnswer, Response
from vard_http.client._tree import (
    Tree,
    TreeEntry,
    parents,
    read_listing,
    text_of,
)
from vard_http.client.requests import Call, Request

Source = Literal["auto", "backup", "listing"]

_BACKUP_TIMEOUT_SECONDS: Final = 600.0
"""Limits how long a backup may take to arrive once the response has started."""

_MIN_CLOCK_SKEW_SECONDS: Final = 2
"""The Date header has whole seconds, so a smaller difference does not prove clock skew."""

_MAX_QUOTED_BODY_BYTES: Final = 200

_NO_BACKUP_REASONS: Final[dict[int, str]] = {
    HTTPStatus.UNAUTHORIZED: "a backup requires the root role",
    HTTPStatus.NOT_FOUND: "the server is not vard_http",
}


class Subtree(msgspec.Struct, frozen=True):
    """Holds a subtree as it was at the etcd index `index`.

    `inexact_reason` is empty if the tree is complete, byte for byte. Otherwise it says why a
    listing was used. Then hidden nodes that were not named are missing, and bytes that are not
    UTF-8 are U+FFFD.
    """

    tree: Tree
    index: int
    inexact_reason: str = ""


def read_subtree(
    client: Client, key: bytes, *, source: Source = "auto", hidden: Iterable[bytes] = ()
) -> Subtree:
    """Returns `key` and everything below it, including all writes acknowledged before the call.

    `auto` uses a backup, and falls back to a listing if the server refuses that. A listing
    also fetches the `hidden` nodes below `key` that exist. Nodes due to expire are omitted.

    Raises KeyNotFound, NotDirectory, ApiError (only for `backup`) and the client's other errors.
    """
    if source == "listing":
        return Subtree(*read_listing(client, key, hidden), "a listing was requested")
    target = f"/vard/backup?v2-subtree={quote(key)}"
    request = Request("GET", target, repeatable=True, hold=_BACKUP_TIMEOUT_SECONDS)
    response = client.call(Call(request, lambda response: response, final=True))
    if response.status == HTTPStatus.OK:
        return _read_backup(client, key, response)
    body = response.body[:_MAX_QUOTED_BODY_BYTES].decode(errors="replace")
    reason = _NO_BACKUP_REASONS.get(
        response.status, f"the server returned {response.status}: {body}"
    )
    if subtree.HAS_HIDDEN_NODES in body:
        reason = subtree.HAS_HIDDEN_NODES
    if source == "backup":
        raise ApiError(response.status, reason)
    return Subtree(*read_listing(client, key, hidden), reason)


def _read_backup(client: Client, key: bytes, response: Response) -> Subtree:
    nodes, index = _decode(response.body, key)
    if not nodes and key != b"/":
        client.get(text_of(key), quorum=True)  # raises the server's own error for the missing key
    sent_at, now = _server_times_ns(response)
    # A node that has come due during the transfer may have been refreshed meanwhile.
    expired = {path for path, _, _, expires in nodes if expires and expires <= sent_at}
    tree: Tree = {}
    for path, value, modified, expires in nodes:
        if expired and not expired.isdisjoint((path, *parents(path))):
            continue  # the node or one of its parents is about to be deleted
        ttl = None
        if expires:
            ttl = max(1, -((now - expires) // NANOSECONDS_PER_SECOND))  # rounds up
        tree[path] = TreeEntry(value, ttl, modified)
    return Subtree(tree, index)


def _decode(body: bytes, key: bytes) -> tuple[list[subtree.Row], int]:
    """Returns the nodes and the etcd index in a member's response. Raises InvalidAnswer."""
    try:
        if body.startswith(b"["):
            return subtree.decode(body)
        # A member of 0.13 ignores the query, and sends a whole backup.
        from vard_http._backup.archive import read_nodes  # This imports the whole server.

        header, nodes = read_nodes(body, "the backup", key)
    except (TransferError, msgspec.DecodeError) as error:
        raise InvalidAnswer(str(error)) from error
    rows = [(path, node.value, node.modified, node.expires) for path, node in nodes]
    return rows, header.etcd_index


def _server_times_ns(response: Response) -> tuple[int, int]:
    """Returns the server's Unix time when it began to respond, and an estimate of its time now.

    For the estimate, the local clock is more precise unless it is skewed.
    """
    local_time = time.time()
    try:
        server_time = parsedate_to_datetime(response.headers.get("date", "")).timestamp()
    except ValueError:
        server_time = local_time
    is_skewed = abs(server_time - local_time) >= _MIN_CLOCK_SKEW_SECONDS
    now = server_time if is_skewed else local_time
    return int(server_time * NANOSECONDS_PER_SECOND), int(now * NANOSECONDS_PER_SECOND)
