"""Parses the commands that a user types into `vard-http dev`. It performs no I/O."""

import re
from collections.abc import Sequence
from typing import Final

LEVELS: Final = ("info", "warnings", "none")

NODE_COMMANDS: Final = (
    "kill",
    "terminate",
    "pause",
    "continue",
    "restart",
    "partition",
    "cut",
    "heal",
)
_COMMANDS: Final = (*NODE_COMMANDS[:-1], "help", "heal", "logs", "status", "quit", "write")
"""A single letter selects the first of these commands that starts with it."""

_LETTERS: Final = {word[0]: word for word in reversed(_COMMANDS)} | {"x": "partition", "?": "help"}
_SYNONYMS: Final = {
    "term": "terminate",
    "stop": "terminate",
    "cont": "continue",
    "resume": "continue",
    "start": "restart",
    "writer": "write",
    "log": "logs",
    "exit": "quit",
}
_NODE: Final = re.compile(r"(?:node)?([1-9])")

HINT: Final = "Type `help` to list the fault commands. Ctrl-C or `quit` stops the cluster."
HELP: Final = """\
kill N...        kill nodes (SIGKILL)               terminate N...  stop them gracefully (SIGTERM)
pause N...       pause nodes (SIGSTOP)              continue N...   resume them (SIGCONT)
restart N...     stop nodes if they are running, and start them on the same data
partition N...   cut these nodes off from the others
cut A B          drop everything that A sends to B
heal [N...]      restore the links of these nodes, or all links
logs info|warnings|none   choose which log lines to show
write on|off     write continuously, and report gaps between acknowledgements
status           show the state of the cluster      quit            stop all nodes
N is a node's number, `leader` or `all`. A command's first letter is enough; x means partition."""


class CommandError(Exception):
    """The typed command is invalid. The message is shown to the user."""


def parse_command(line: str) -> list[str]:
    """Splits a line into lowercase words, and expands an abbreviation or synonym in the first."""
    words = line.lower().replace(",", " ").split()
    if words:
        words[0] = (_LETTERS | _SYNONYMS).get(words[0], words[0])
    return words


def select_nodes(
    word: str, names: Sequence[str], nodes: Sequence[int], leader: int | None
) -> list[int]:
    """Returns the numbers of the nodes that `names` select for a command in NODE_COMMANDS.

    `nodes` lists all node numbers, and `leader` is the current leader's. Raises CommandError.
    """
    selected = dict.fromkeys(
        number for name in names for number in _resolve_name(name, nodes, leader)
    )
    if not selected and word != "heal":
        raise CommandError(f"{word} which node?")
    if word == "cut" and len(selected) != 2:
        raise CommandError("cut needs two nodes: the sender and the receiver")
    return list(selected)


def _resolve_name(name: str, nodes: Sequence[int], leader: int | None) -> Sequence[int]:
    if name == "all":
        return nodes
    if name == "leader":
        if leader is None:
            raise CommandError("there is no leader now")
        return [leader]
    match = _NODE.fullmatch(name)
    if match is None or int(match[1]) not in nodes:
        raise CommandError(f"no node {name!r}: there are {', '.join(map(str, nodes))}")
    return [int(match[1])]
