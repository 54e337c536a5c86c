"""Reads a v2 subtree from a cluster for `vardctl dump` and `vardctl load`.

A recursive GET omits hidden nodes and replaces bytes that are not UTF-8. The subtree is therefore
taken from a member's backup if possible, and from a listing only as a fallback.
"""

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from itertools import batched, chain, islice
from typing import Final, Literal
from urllib.parse import quote

import msgspec

from vard_http._backup import TransferError, subtree
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.client import ApiError, Client, ClusterUnavailable, InvalidAnswer, Response
from vard_http.client._tree import (
    Tree,
    TreeEntry,
    parents,
    read_listing,
    text_of,
)
from vard_http.client.requests import get_request
from vard_http.client.v3.messages import LineSplitter

Source = Literal["auto", "backup", "listing"]

_NODES_PER_PAGE: Final = 200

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


class PagedSubtree(msgspec.Struct, frozen=True):
    """Is a `Subtree` whose nodes come in the order of their paths. No page is empty."""

    pages: Iterator[Tree]
    index: int
    inexact_reason: str = ""

    def read_all(self) -> Subtree:
        tree: Tree = {}
        for page in self.pages:
            tree |= page
        return Subtree(tree, self.index, self.inexact_reason)


def pages_of(tree: Tree) -> Iterator[Tree]:
    """Yields the nodes of a tree as the pages of a `PagedSubtree`."""
    return map(dict, batched(sorted(tree.items()), _NODES_PER_PAGE, strict=False))


def read_subtree(
    client: Client, key: bytes, *, source: Source = "auto", hidden: Iterable[bytes] = ()
) -> Subtree:
    """Returns all pages of `open_subtree`. If a transfer breaks, it asks the next member."""
    hidden = tuple(hidden)
    failed: set[str] = set()
    while True:
        try:
            with open_subtree(client, key, source=source, hidden=hidden) as paged:
                return paged.read_all()
        except ClusterUnavailable as error:
            is_repeated = failed.issuperset(error.errors)
            failed.update(error.errors)
            if is_repeated or failed.issuperset(client.endpoints):
                raise


@contextmanager
def open_subtree(
    client: Client, key: bytes, *, source: Source = "auto", hidden: Iterable[bytes] = ()
) -> Iterator[PagedSubtree]:
    """Yields `key` and everything below it, including all writes acknowledged before the call.

    `auto` uses a backup, and falls back to a listing if the server refuses that. A listing
    also fetches the `hidden` nodes below `key` that exist. Nodes due to expire are omitted.
    Of a backup, only one page is in memory at a time.

    Raises KeyNotFound, NotDirectory, ApiError (only for `backup`) and the client's other errors.
    """
    reason = "a listing was requested"
    if source != "listing":
        with client._stream_response(get_request(f"/vard/backup?v2-subtree={quote(key)}")) as rest:
            first = next(rest)
            if first.status == HTTPStatus.OK:
                yield _read_backup(client, key, first, rest)
                return
        reason = _describe_refusal(first)
        if source == "backup":
            raise ApiError(first.status, reason)
    tree, index = read_listing(client, key, hidden)
    yield PagedSubtree(pages_of(tree), index, reason)


def _describe_refusal(response: Response) -> str:
    body = response.body[:_MAX_QUOTED_BODY_BYTES].decode(errors="replace")
    if subtree.HAS_HIDDEN_NODES in body:
        return subtree.HAS_HIDDEN_NODES
    return _NO_BACKUP_REASONS.get(response.status, f"the server returned {response.status}: {body}")


def _read_backup(
    client: Client, key: bytes, first: Response, rest: Iterator[Response]
) -> PagedSubtree:
    times = _server_times_ns(first)
    pieces = (piece.body for piece in chain([first], rest))
    if subtree.INDEX_HEADER.lower() in first.headers:
        lines, index = _decode_sorted(pieces), first.number(subtree.INDEX_HEADER.lower())
    else:
        lines, index = _decode_unsorted(b"".join(pieces), key)
    first_line = list(islice(lines, 1))
    if not first_line and key != b"/":
        client.get(text_of(key), quorum=True)  # raises the server's own error for the missing key
    return PagedSubtree(_unexpired_pages(chain(first_line, lines), *times), index)


def _unexpired_pages(
    lines: Iterable[Iterable[subtree.Row]], sent_at: int, now: int
) -> Iterator[Tree]:
    """Yields the nodes with the TTLs that they have `now`. Parents must precede their children."""
    expired = set()
    for line in lines:
        page: Tree = {}
        for path, value, modified, expires in line:
            # A node that comes due during the transfer may be refreshed meanwhile.
            if expires and expires <= sent_at:
                expired.add(path)
            if expired and not expired.isdisjoint((path, *parents(path))):
                continue  # the node or one of its parents is about to be deleted
            ttl = None
            if expires:
                ttl = max(1, -((now - expires) // NANOSECONDS_PER_SECOND))  # rounds up
            page[path] = TreeEntry(value, ttl, modified)
        if page:
            yield page


def _decode_sorted(pieces: Iterable[bytes]) -> Iterator[Iterable[subtree.Row]]:
    """Yields the nodes in each line of a member's response. Raises InvalidAnswer."""
    try:
        yield from subtree.decode_lines(chain.from_iterable(map(LineSplitter().feed, pieces)))
    except msgspec.DecodeError as error:
        raise InvalidAnswer(str(error)) from error


def _decode_unsorted(body: bytes, key: bytes) -> tuple[Iterator[Iterable[subtree.Row]], int]:
    """Sorts the response of a member before 0.15, and returns it with its etcd index.

    Raises InvalidAnswer.
    """
    try:
        if body.startswith(b"["):
            rows, index = subtree.decode(body)
        else:  # A member of 0.13 ignores the query, and sends a whole backup.
            from vard_http._backup.archive_content import (
                read_nodes,  # This imports the whole server.
            )

            header, nodes = read_nodes(body, "the backup", key)
            rows = [(path, node.value, node.modified, node.expires) for path, node in nodes]
            index = header.etcd_index
    except (TransferError, msgspec.DecodeError) as error:
        raise InvalidAnswer(str(error)) from error
    return batched(sorted(rows), _NODES_PER_PAGE, strict=False), index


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
