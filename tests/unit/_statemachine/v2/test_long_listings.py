"""Checks that batched rendering of a listing equals rendering node by node."""

import random
from itertools import pairwise

import pytest

from tests.harness.in_process.v2_store import NOW, SECOND
from vard_http._gocompat.encoding import escape
from vard_http._statemachine.v2 import Directory, Listing, Node, Store
from vard_http._statemachine.v2.event import render_node
from vard_http._statemachine.v2.listing import _FILES_PER_SLICE as FILES_PER_BATCH
from vard_http._statemachine.v2.listing import _NAMES_PER_SORT, ListingRenderer

SPECIAL_STRINGS = [
    b"%d",
    b"a%",
    b'"',
    b"<&>",
    b"\xc3\xa9",
    b"\xc3",
    b"\xa9",
    b"\xe2\x80\xa8",
    b"\n",
    b"\\",
]


def listing_node_by_node(store: Store, directory: bytes, names: list[bytes]) -> bytes:
    """Returns the expected listing of `directory`, built by rendering each node separately."""
    key = escape(directory.removeprefix(b"/1"))
    nodes = []
    for name in names:
        node = store.get(directory + b"/" + name, now=NOW).node
        assert node is not None
        nodes.append(render_node(b"%b/%b" % (key, escape(name)), node, NOW))
    head = store.get(directory, now=NOW).node
    assert head is not None
    return b'{"action":"get","node":{"key":"%b","dir":true,"nodes":[%b],%b}}\n' % (
        key,
        b",".join(nodes),
        b'"modifiedIndex":%d,"createdIndex":%d' % (head.modified, head.created),
    )


@pytest.mark.parametrize("directory", [b"/1/d", b"/1/%b%%", b"/1/\xff"], ids=repr)
@pytest.mark.parametrize(
    "count", [1, FILES_PER_BATCH - 1, FILES_PER_BATCH, FILES_PER_BATCH + 1, 3 * FILES_PER_BATCH]
)
def test_consecutive_files_match_at_every_batch_boundary(directory: bytes, count: int) -> None:
    store = Store()
    names = [b"%06d" % number for number in range(count)]
    for name in names:
        store.set(directory + b"/" + name, b"value of " + name, now=NOW)
    body = store.get(directory, sorted=True, now=NOW).to_json()
    assert body == listing_node_by_node(store, directory, names)


@pytest.mark.parametrize("odd", SPECIAL_STRINGS, ids=repr)
def test_a_name_or_value_that_needs_escaping_among_plain_ones(odd: bytes) -> None:
    store = Store()
    names = sorted([b"a", b"b", odd, b"z" + odd])
    for name in names:
        store.set(b"/1/d/" + name, odd if name == b"b" else b"v", now=NOW)
    assert store.get(b"/1/d", sorted=True, now=NOW).to_json() == listing_node_by_node(
        store, b"/1/d", names
    )


def test_partial_characters_in_adjacent_values_are_not_joined() -> None:
    store = Store()
    store.set(b"/1/d/a", b"\xc3", now=NOW)
    store.set(b"/1/d/b", b"\xa9", now=NOW)
    body = store.get(b"/1/d", sorted=True, now=NOW).to_json()
    assert body.count(b'"value":"\\ufffd"') == 2


def test_directories_hidden_names_and_expiries_between_files() -> None:
    store = Store()
    for number in range(2 * FILES_PER_BATCH):
        store.set(b"/1/d/%06d" % number, b"v", now=NOW)
    store.set(b"/1/d/000002", b"", expires=NOW + SECOND, now=NOW)
    store.set(b"/1/d/000003x", b"", directory=True, now=NOW)
    store.set(b"/1/d/_hidden", b"", now=NOW)
    names = sorted([b"%06d" % number for number in range(2 * FILES_PER_BATCH)] + [b"000003x"])
    assert store.get(b"/1/d", sorted=True, now=NOW).to_json() == listing_node_by_node(
        store, b"/1/d", names
    )


class Name(bytes):
    """Counts how often names are compared."""

    comparisons = 0

    def __lt__(self, other: bytes) -> bool:
        Name.comparisons += 1
        return super().__lt__(other)


@pytest.mark.ci
def test_the_work_per_slice_of_a_sorted_listing_is_bounded() -> None:
    store = Store()
    store.set(b"/1/d", b"", directory=True, now=NOW)
    directory = store.peek(b"/1/d")
    assert isinstance(directory, Directory)
    names = [Name(b"%06d" % number) for number in range(4 * _NAMES_PER_SORT)]
    random.Random(1).shuffle(names)
    directory.children.update(dict.fromkeys(names, Node(b"v", 1, 1, 0)))
    listing = store.get(b"/1/d", sorted=True, now=NOW)
    assert isinstance(listing, Listing)
    body = bytearray()
    renderer = ListingRenderer(listing)
    slices = []
    while not renderer.is_complete:
        body += renderer.render_slice()
        slices.append((Name.comparisons, len(body)))
    compared, appended = (
        max(after - before for before, after in pairwise(column))
        for column in zip(*slices, strict=True)
    )
    assert compared <= _NAMES_PER_SORT * _NAMES_PER_SORT.bit_length()
    assert appended <= 100 * FILES_PER_BATCH
    assert body == listing_node_by_node(store, b"/1/d", sorted(names))
