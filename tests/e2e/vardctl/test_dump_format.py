"""The layout of dump files, their validation, and that they lose no data."""

import base64
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.e2e.vardctl.dumps import read_document
from vard_http._vardctl.apis.dump_format import (
    Document,
    DocumentError,
    FileFormat,
    V2Header,
    encode_v2_file,
)
from vard_http._vardctl.apis.subtree import pages_of
from vard_http.client._tree import Tree, TreeEntry

pytestmark = pytest.mark.ci

FORMATS: list[FileFormat] = ["json", "yaml"]

_SEGMENTS = st.one_of(st.binary(min_size=1, max_size=8), st.text(min_size=1).map(str.encode))
_PATHS = st.lists(
    _SEGMENTS.map(lambda segment: segment.replace(b"/", b"")).filter(
        lambda segment: segment not in (b"", b".", b"..")
    ),
    min_size=1,
    max_size=3,
).map(lambda segments: b"/" + b"/".join(segments))
_VALUES = st.one_of(st.binary(max_size=20), st.text(max_size=20).map(str.encode))
_TTLS = st.none() | st.integers(1, 2**63 - 1)
_ENTRIES = st.builds(TreeEntry, st.none() | _VALUES, _TTLS, st.just(0))  # A dump has no indexes.


def write_document(document, file_format):
    header = V2Header(document.key, document.index, document.taken, document.exact)
    return b"".join(encode_v2_file(header, pages_of(document.tree), file_format))


def _without_children_of_files(tree: Tree) -> Tree:
    files = {path for path, entry in tree.items() if not entry.is_directory}
    return {
        path: entry
        for path, entry in tree.items()
        if not any(path != file and path.startswith(file + b"/") for file in files)
    }


_TREES = st.dictionaries(_PATHS, _ENTRIES, max_size=6).map(_without_children_of_files)


@pytest.mark.parametrize("file_format", FORMATS)
@settings(deadline=None)  # the machine may be busy
@given(tree=_TREES)
def test_any_tree_round_trips(file_format: FileFormat, tree: Tree) -> None:
    document = Document(b"/", tree, 17, "2026-11-28T12:00:00Z")

    assert read_document(write_document(document, file_format), file_format) == document


@pytest.mark.parametrize("file_format", FORMATS)
@pytest.mark.parametrize(
    "value",
    [
        b"",
        b" ",
        b"8080",
        b"true",
        b"null",
        b"~",
        b"2026-11-28",
        b"- a",
        b"a: b",
        b"# no comment",
        b"line\n",
        b"\nline",
        b"  indented\nlines \n\n",
        b"tab\there\r\n",
        b"\0",
        "a\u0085b\u2028c\ufeff\ufffe😀".encode(),
        b"\xff\xfe",
        b"%" * 5000,
    ],
)
def test_awkward_values_round_trip(file_format: FileFormat, value: bytes) -> None:
    document = Document(b"/a", {b"/a": TreeEntry(value)})

    assert read_document(write_document(document, file_format)).tree == document.tree


def test_json_has_one_node_per_line() -> None:
    tree = {
        b"/app": TreeEntry(None, ttl=60),
        b"/app/name": TreeEntry("Zoë".encode()),
        b"/app/\xff": TreeEntry(b"\xfe", ttl=5),
    }
    text = write_document(Document(b"/app", tree, 9, "2026-11-28T12:00:00Z"), "json").decode()

    assert text == (
        '{"format":"vardctl-dump","version":1,"key":"/app","index":9,'
        '"taken":"2026-11-28T12:00:00Z","exact":true,"nodes":[\n'
        '{"key":"/app","dir":true,"ttl":60},\n'
        '{"key":"/app/name","value":"Zoë"},\n'
        '{"key_base64":"L2FwcC//","value_base64":"/g==","ttl":5}\n'
        "]}\n"
    )
    assert base64.b64decode("L2FwcC//") == b"/app/\xff"
    assert len(json.loads(text)["nodes"]) == 3


def test_yaml_uses_block_scalars_for_multiline_values() -> None:
    tree = {b"/motd": TreeEntry(b"first\nsecond\n"), b"/port": TreeEntry(b"8080")}
    text = write_document(Document(b"/", tree, 9, "now"), "yaml").decode()

    assert text == (
        "version: 1\n"
        "key: /\n"
        "index: 9\n"
        "taken: now\n"
        "exact: true\n"
        "nodes:\n"
        "- key: /motd\n"
        "  value: |\n"
        "    first\n"
        "    second\n"
        "- key: /port\n"
        "  value: '8080'\n"
        "format: vardctl-dump\n"
    )


def test_plain_yaml_scalars_are_read_as_strings() -> None:
    text = b"""
format: vardctl-dump
version: 1
key: /
nodes:
- {key: /port, value: 8080, ttl: 30}
- {key: /on, value: yes}
- {key: /none, value: null}
- {key: /day, value: 2026-11-28}
- {key: /d, dir: true}
"""
    assert read_document(text).tree == {
        b"/port": TreeEntry(b"8080", ttl=30),
        b"/on": TreeEntry(b"yes"),
        b"/none": TreeEntry(b"null"),
        b"/day": TreeEntry(b"2026-11-28"),
        b"/d": TreeEntry(None),
    }


def test_a_yaml_file_without_nodes_loads_after_the_advised_change() -> None:
    text = b"format: vardctl-dump\nversion: 1\nkey: /app\n"
    with pytest.raises(DocumentError, match=r"add `nodes: \[\]`"):
        read_document(text)
    assert read_document(text + b"nodes: []") == Document(b"/app", {})


def test_a_yaml_dump_with_format_first_needs_its_nodes_and_its_last_line_break() -> None:
    header = b"format: vardctl-dump\nversion: 1\nkey: /a\ntaken: now\n"
    text = header + b"nodes:\n- key: /a\n  value: v"
    with pytest.raises(DocumentError, match="no `nodes`"):
        read_document(header)
    with pytest.raises(DocumentError, match="if it is complete, add the line break"):
        read_document(text)
    assert read_document(text + b"\n").tree == {b"/a": TreeEntry(b"v")}


def test_a_yaml_dump_with_a_part_of_another_appended_is_rejected() -> None:
    tree: Tree = {b"/a": TreeEntry(b"one"), b"/b": TreeEntry(b"two")}
    text = write_document(Document(b"/", tree, 9, "now"), "yaml")
    for length in range(1, len(text)):
        with pytest.raises(DocumentError):
            read_document(text + text[:length])


def _file(*nodes: object, **head: object) -> bytes:
    content = {"format": "vardctl-dump", "version": 1, "key": "/a", **head, "nodes": nodes}
    return json.dumps(content).encode()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (b"", "not a dump in YAML"),
        (b"{", "not a dump in JSON"),
        (b"[1]", "not a dump in YAML"),
        (b"a: [", "not a dump in YAML"),
        (b"\xff\xfe\x00", "not a dump: it is not text in UTF-8"),
        (b"{" + b'"a":{' * 100_000, "not a dump in JSON"),
        (_file(format="backup"), "its format is 'backup'"),
        (_file(version=2), "unsupported version 2; expected 1"),
        (_file(key="a"), "the file has the key a, whose canonical form is /a"),
        (_file({"value": "x"}), "node 1 has no key"),
        (_file({"key": "/a/b"}), "node 1, /a/b, has no value; a directory has `dir: true`"),
        (_file({"key": "/a/b", "value": 1}), "Expected `str`, got `int` - at `$.nodes[0].value`"),
        (_file({"key": "/a/b", "value": "", "tll": 1}), "unknown field `tll`"),
        (_file({"key": "/a/b", "dir": True, "value": ""}), "is a directory with a value"),
        (_file({"key": "/a/b", "value": "", "ttl": 0}), "has a TTL of 0 s"),
        (_file({"key": "/a/b", "value": "", "value_base64": ""}), "both value and value_base64"),
        (_file({"key": "/a", "key_base64": "", "value": ""}), "has both key and key_base64"),
        (_file({"key": "/b", "value": ""}), "node 1, /b, is not below /a, the key of the file"),
        (_file({"key": "/ab", "value": ""}), "node 1, /ab, is not below /a"),
        (_file({"key": "/a/../b", "value": ""}), "whose canonical form is /b"),
        (_file({"key": "/a/", "value": ""}), "whose canonical form is /a"),
        (_file({"key": "/", "dir": True}, key="/"), "is the root"),
        (_file(*[{"key": "/a/b", "value": ""}] * 2), "node 2, /a/b, is a duplicate"),
        (
            _file({"key": "/a/b/c", "value": ""}, {"key": "/a", "value": ""}),
            "/a has a value, and nodes below it",
        ),
    ],
)
def test_invalid_file_is_rejected_with_the_reason(text: bytes, message: str) -> None:
    with pytest.raises(DocumentError) as caught:
        read_document(text)
    assert message in str(caught.value)


@pytest.mark.parametrize("file_format", FORMATS)
def test_a_dump_may_be_saved_by_windows(file_format: FileFormat) -> None:
    document = Document(b"/", {"/é".encode(): TreeEntry(b"one\ntwo\n", None)})
    text = write_document(document, file_format).decode().replace("\n", "\r\n")
    assert read_document(text.encode("utf-8-sig")) == document


def test_a_whole_number_may_have_a_point() -> None:
    text = b'{"format": "vardctl-dump", "version": 1.0, "key": "/", "index": 7.0}'
    assert read_document(text).index == 7
