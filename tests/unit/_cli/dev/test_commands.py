"""The parsing of the commands that are typed into `vard-http dev`."""

import pytest

from vard_http._cli.dev.commands import CommandError, parse_command, select_nodes


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("kill 1", ["kill", "1"]),
        ("  Kill node2, 3 2\r", ["kill", "node2", "3", "2"]),
        ("t 1", ["terminate", "1"]),
        ("c 1", ["continue", "1"]),
        ("x 1 2", ["partition", "1", "2"]),
        ("h", ["help"]),
        ("l none", ["logs", "none"]),
        ("stop 1", ["terminate", "1"]),
        ("exit", ["quit"]),
        ("", []),
    ],
)
def test_the_first_word_may_be_a_letter(line: str, words: list[str]) -> None:
    assert parse_command(line) == words


@pytest.mark.parametrize(
    ("names", "nodes"),
    [(["1"], [1]), (["node2", "3", "2"], [2, 3]), (["leader"], [2]), (["all"], [1, 2, 3])],
)
def test_nodes_have_numbers_and_names(names: list[str], nodes: list[int]) -> None:
    assert select_nodes("kill", names, [1, 2, 3], leader=2) == nodes


def test_heal_needs_no_nodes() -> None:
    assert select_nodes("heal", [], [1, 2, 3], leader=None) == []


@pytest.mark.parametrize(
    ("word", "names", "message"),
    [
        ("kill", [], "kill which node"),
        ("kill", ["4"], "no node '4': there are 1, 2, 3"),
        ("kill", ["leader"], "no leader now"),
        ("cut", ["1"], "cut needs two nodes"),
    ],
)
def test_invalid_node_names_are_reported(word: str, names: list[str], message: str) -> None:
    with pytest.raises(CommandError, match=message):
        select_nodes(word, names, [1, 2, 3], leader=None)
