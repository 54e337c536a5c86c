"""Tests that check, with fake clients, how `dump` reads a subtree and how `load` writes one."""

import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from email.utils import formatdate
from itertools import tee
from random import Random
from types import SimpleNamespace
from typing import Any, cast
from urllib.parse import urlsplit

import pytest

from tests.harness.in_process.v2_snapshots import dump
from vard_http._backup import subtree, subtree_endpoint
from vard_http._backup.archive import Header, write_archive
from vard_http._migration.execution import CONCURRENT_REQUESTS, execute_phases
from vard_http._migration.plan import Step
from vard_http._statemachine.v2 import Store, StoreError
from vard_http._statemachine.v2.tree import walk
from vard_http._vardctl.apis.subtree import open_subtree, read_subtree
from vard_http.client import (
    ApiError,
    Client,
    ClientError,
    CompareFailed,
    InvalidAnswer,
    KeyNotFound,
    Node,
    OutcomeUnknown,
    Response,
    Result,
    keys,
)
from vard_http.client._tree import TreeEntry, possibly_mangled_paths, tree_of
from vard_http.client.requests import Call, Request

pytestmark = pytest.mark.ci

SECOND = 1_000_000_000  # in nanoseconds


class _ReadingClient:
    """Fakes a client that returns `backup` for a backup request and `top` for a listing."""

    def __init__(self, backup: Response | Iterator[Response], top: Node | ClientError) -> None:
        self._pieces = iter([backup]) if isinstance(backup, Response) else backup
        self._top = top

    def _stream_response(self, request: Request) -> nullcontext[Iterator[Response]]:
        assert request.method == "GET"
        assert request.target.startswith("/vard/backup?")
        self._pieces, pieces = tee(self._pieces)
        return nullcontext(pieces)

    def get(self, key: str, **_: Any) -> Result:
        if isinstance(self._top, ClientError):
            raise self._top
        return Result("get", self._top, etcd_index=9)


def _client(backup: Response | Iterator[Response], top: Node | ClientError) -> Client:
    return cast(Client, _ReadingClient(backup, top))


def _backup(store: Store, now: float) -> Response:
    parts = write_archive(Header(1, 1, 2, 3, store.index), dump(store))
    return Response(200, {"date": formatdate(now, usegmt=True)}, b"".join(parts))


_LISTED = Node("/a", dir=True, nodes=(Node("/a/k", "v", modified_index=7),))


@pytest.mark.parametrize("minutes_ahead", [0, 10])
def test_ttls_are_computed_with_the_server_clock(
    minutes_ahead: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    local_time = time.time()
    monkeypatch.setattr(
        "vard_http._vardctl.apis.subtree.time", SimpleNamespace(time=lambda: local_time)
    )
    now = local_time + 60 * minutes_ahead
    store = Store()
    store.set(b"/1/a/k", b"v", expires=int((now + 100) * SECOND), now=int(now * SECOND))

    tree = read_subtree(_client(_backup(store, now), _LISTED), b"/a").tree

    assert tree.keys() == {b"/a", b"/a/k"}
    assert 98 <= (tree[b"/a/k"].ttl or 0) <= 101


def test_a_node_that_comes_due_during_the_transfer_is_kept() -> None:
    sent_at = int(time.time())
    store = Store()
    store.set(b"/1/a/k", b"v", expires=sent_at * SECOND + 1, now=sent_at * SECOND)

    assert read_subtree(_client(_backup(store, sent_at), _LISTED), b"/a").tree[b"/a/k"].ttl == 1


def test_expired_nodes_and_their_children_are_omitted() -> None:
    now = time.time()
    past = int((now - 1) * SECOND)
    store = Store()
    store.create(b"/1/a/gone", b"", directory=True, expires=past, now=past)
    store.set(b"/1/a/gone/k", b"v", now=past)
    store.set(b"/1/a/gone-not", b"v", now=past)

    tree = read_subtree(_client(_backup(store, now), _LISTED), b"/a").tree

    assert tree.keys() == {b"/a", b"/a/gone-not"}


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        (401, "a backup requires the root role"),
        (404, "the server is not vard_http"),
        (503, "the server returned 503: no quorum"),
    ],
)
def test_listing_is_the_fallback_for_a_failed_backup(status: int, reason: str) -> None:
    client = _client(Response(status, {}, b"no quorum"), _LISTED)

    listing = read_subtree(client, b"/a")

    assert listing.inexact_reason == reason
    assert listing.tree == {b"/a": TreeEntry(None), b"/a/k": TreeEntry(b"v", modified=7)}
    with pytest.raises(ApiError):
        read_subtree(client, b"/a", source="backup")


@pytest.mark.parametrize("seed", range(20))
def test_the_pages_have_all_nodes_in_order_however_the_response_is_divided(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subtree_endpoint, "_NAMES_PER_SORT", 2)
    rng = Random(seed)
    store = Store()
    for _ in range(60):  # "-" sorts before the slash, and "0" after it.
        names = rng.choices([b"a", b"a-", b"a-b", b"a0", b"_h", b"\xff"], k=rng.randint(1, 4))
        with suppress(StoreError):
            store.set(b"/1/" + b"/".join(names), rng.randbytes(3), now=1)
    top = store.peek(b"/1")
    wanted = sorted((path, node.value) for path, node in walk(top, b""))
    is_sorted = bool(seed % 4)  # A member of 0.14 does not sort.
    rows = list(subtree_endpoint.sorted_rows(top, b""))
    body = b"".join(subtree.encode(rows if is_sorted else reversed(rows), 7))
    headers = {"x-etcd-index": "7"} if is_sorted else {}
    size = rng.randint(1, 300)
    pieces = [Response(200, headers, body[at : at + size]) for at in range(0, len(body), size)]

    with open_subtree(_client(iter(pieces), _LISTED), b"/") as paged:
        pages = list(paged.pages)

    assert paged.index == 7
    assert all(pages)
    assert [(path, entry.value) for page in pages for path, entry in page.items()] == wanted
    cut = Response(200, headers, body[: rng.randrange(len(body) - 1)])
    with pytest.raises(InvalidAnswer):
        read_subtree(_client(cut, _LISTED), b"/")


@pytest.mark.parametrize(
    "paths",
    [
        [b"/1/" + b"n" * 10_000 + b"/d" * 200 + b"/k"],
        [b"/1/%0500d/k" % number for number in range(2000)],
    ],
    ids=["deep", "wide"],
)
def test_sorting_holds_no_more_memory_than_a_download_counts_for_it(paths: list[bytes]) -> None:
    store = Store()
    for path in paths:
        store.set(path, b"v", now=1)
    rows = subtree_endpoint.sorted_rows(store.peek(b"/1"), b"")
    tracemalloc.start()
    try:
        held = max(tracemalloc.get_traced_memory()[0] for _ in rows)
    finally:
        tracemalloc.stop()

    buffers = 400_000  # Every download counts 2 MiB for what does not grow with the store.
    assert held <= subtree_endpoint.sorting_bytes(store.size) + buffers


def test_a_page_is_passed_on_before_the_next_is_read_and_the_end_is_required() -> None:
    rows = [(b"/a", None, 1, 0), None, (b"/a/k", b"v", 2, 0), None]
    *lines, _end = subtree.encode(rows, 2)
    sent = []

    def pieces() -> Iterator[Response]:
        for line in lines:
            sent.append(line)
            yield Response(200, {"x-etcd-index": "2"}, line)

    with open_subtree(_client(pieces(), _LISTED), b"/a") as paged:
        assert (list(next(paged.pages)), len(sent)) == ([b"/a"], 1)
        assert (list(next(paged.pages)), len(sent)) == ([b"/a/k"], 2)
        with pytest.raises(InvalidAnswer, match="cut short"):
            next(paged.pages)


def test_key_missing_from_the_backup_raises_key_not_found() -> None:
    missing = KeyNotFound(100, "Key not found", "/none", 3)
    with pytest.raises(KeyNotFound):
        read_subtree(_client(_backup(Store(), time.time()), missing), b"/none")


def test_nodes_with_replacement_characters_are_flagged() -> None:
    top = Node("/", dir=True, nodes=(Node("/\ufffd", "v"), Node("/a", "\ufffd"), Node("/b", "v")))
    listing = read_subtree(_client(Response(404, {}, b""), top), b"/")

    assert sorted(possibly_mangled_paths(listing.tree)) == [b"/a", "/\ufffd".encode()]


def test_tree_has_no_entry_for_the_root() -> None:
    assert tree_of(Node("/", dir=True)) == {}


class _RecordingClient:
    """Fakes a client that records writes. `before_write` may raise to make one fail."""

    def __init__(self, before_write: Callable[[str], None] = lambda key: None) -> None:
        self.requests: list[Request] = []
        self._before_write = before_write

    async def _call(self, call: Call[Result]) -> Result:
        self.requests.append(call.request)
        key = urlsplit(call.request.target).path.removeprefix("/v2/keys")
        self._before_write(key)
        return Result("", Node(key))


def _errors(client: _RecordingClient, *phases: list[Step]) -> dict[bytes, ClientError | None]:
    """Executes the phases and returns the error, or None, of each attempted step by path."""
    return {
        result.step.path: result.error for result in execute_phases(cast(Client, client), phases)
    }


def _failing_with(error: ClientError, *keys: str) -> Callable[[str], None]:
    def before_write(key: str) -> None:
        if not keys or key in keys:
            raise error

    return before_write


@pytest.mark.parametrize(
    ("step", "call"),
    [
        (
            Step("create", b"/\xff", TreeEntry(b"\xfe", 5)),
            keys.set("/\udcff", "\udcfe", ttl=5, prev_exist=False),
        ),
        (
            Step("change", b"/k", TreeEntry(b"v"), TreeEntry(b"old", modified=7)),
            keys.set("/k", "v", ttl=None, prev_index=7),
        ),
        (
            Step("create", b"/d", TreeEntry(None, 5)),
            keys.make_directory("/d", ttl=5, prev_exist=False),
        ),
        (
            Step("change", b"/d", TreeEntry(None), TreeEntry(None, 5, modified=7)),
            keys.make_directory("/d", ttl=None, prev_exist=True),
        ),
        (
            Step("remove", b"/k", TreeEntry(b"v", modified=7), TreeEntry(b"v", modified=7)),
            keys.delete("/k", prev_index=7),
        ),
        (Step("remove", b"/d", TreeEntry(None), TreeEntry(None)), keys.delete("/d", dir=True)),
    ],
)
def test_each_write_is_conditional(step: Step, call: Call[Result]) -> None:
    client = _RecordingClient()
    assert _errors(client, [step]) == {step.path: None}
    assert client.requests == [call.request]


def _creations(count: int) -> list[Step]:
    return [Step("create", b"/%d" % number, TreeEntry(b"")) for number in range(count)]


def test_failed_step_does_not_stop_the_others() -> None:
    client = _RecordingClient(_failing_with(CompareFailed(101, "Compare failed"), "/3"))

    errors = _errors(client, _creations(100))

    assert len(errors) == 100
    assert [path for path, error in errors.items() if error] == [b"/3"]


def test_remaining_steps_are_skipped_when_the_cluster_is_unavailable() -> None:
    client = _RecordingClient(_failing_with(OutcomeUnknown({"http://a": "timed out"})))

    errors = _errors(client, _creations(1000), _creations(5))

    assert len(errors) == len(client.requests) <= 4 * CONCURRENT_REQUESTS
    assert all(errors.values())


def test_removing_a_missing_key_succeeds() -> None:
    client = _RecordingClient(_failing_with(KeyNotFound(100, "Key not found")))
    steps = [Step("remove", b"/k", TreeEntry(b"v", modified=7), TreeEntry(b"v", modified=7))]

    assert _errors(client, steps) == {b"/k": None}


def test_phases_run_in_order() -> None:
    client = _RecordingClient()
    first = _creations(50)
    second = [Step("remove", b"/x", TreeEntry(None), TreeEntry(None))]

    _errors(client, first, [], second)

    assert client.requests[-1].method == "DELETE"
