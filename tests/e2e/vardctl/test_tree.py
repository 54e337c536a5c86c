"""The lines that `vardctl tree` draws, and how it shortens values."""

import pytest

from vard_http._vardctl.commands.data.tree import draw
from vard_http._vardctl.output.formatting import shorten
from vard_http.client._tree import Tree, TreeEntry

pytestmark = pytest.mark.ci

TREE: Tree = {
    b"/app": TreeEntry(None, ttl=30),
    b"/app/db": TreeEntry(None),
    b"/app/db/host": TreeEntry(b"db1"),
    b"/app/db/port": TreeEntry(b"1"),
    b"/app/empty": TreeEntry(None),
    b"/app/name": TreeEntry(b"x", ttl=5),
}


def _lines(tree: Tree, top: bytes, depth: int | None = None) -> list[str]:
    return [
        f"{line.branches}{line.name}" + (f" +{line.omitted}" if line.omitted else "")
        for line in draw(tree, top, depth)
    ]


def test_every_node_is_drawn_with_its_branches() -> None:
    assert _lines(TREE, b"/app") == [
        "/app",
        "├── db",
        "│   ├── host",
        "│   └── port",
        "├── empty",
        "└── name",
    ]


def test_root_is_drawn() -> None:
    assert _lines(TREE, b"/")[:3] == ["/", "└── app", "    ├── db"]
    assert _lines({}, b"/") == ["/"]


def test_single_key_is_one_line() -> None:
    assert _lines({b"/a/b": TreeEntry(b"1")}, b"/a/b") == ["/a/b"]


@pytest.mark.parametrize(
    ("depth", "lines"),
    [(0, ["/app +5"]), (1, ["/app", "├── db +2", "├── empty", "└── name"])],
)
def test_nodes_below_the_depth_limit_are_counted(depth: int, lines: list[str]) -> None:
    assert _lines(TREE, b"/app", depth) == lines


def test_unprintable_names_are_escaped() -> None:
    assert _lines({b"/a\nb": TreeEntry(b""), b"/\xff": TreeEntry(b"")}, b"/") == [
        "/",
        "├── a\\nb",
        "└── \\xff",
    ]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (b"", ""),
        (b"0123456789", "0123456789"),
        (b"0123456789a", "0123456..."),
        (b"a\nb\0", "a\\nb\\x00"),
        ("é".encode() * 10, "é" * 10),
        (b"\xff" * 1000, "\\xff\\xf..."),
    ],
)
def test_values_are_shortened_to_the_width(value: bytes, text: str) -> None:
    assert shorten(value, 10) == text
