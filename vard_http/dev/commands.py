"""What is typed, and which nodes it is about. Pure."""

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
"""A letter alone is the first of them that begins with it."""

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

HINT: Final = "Type `help` to see how to break it. Ctrl-C or `quit` ends all."
HELP: Final = """\
kill N...        end nodes at once (SIGKILL)        terminate N...  in good order (SIGTERM)
pause N...       stop nodes (SIGSTOP)               continue N...   let them go on (SIGCONT)
restart N...     end nodes, if they run, and start them again on their data
partition N...   cut these nodes off from the others
cut A B          let nothing that A says reach B
heal [N...]      make the links of these nodes, or of all, whole
logs info|warnings|none   which lines of the nodes to show
write on|off     write all the time, and report gaps between acknowledgements
status           what is known of the cluster       quit            end all
N is a node's number, `leader` or `all`. The first letter of a word will do, x for partition."""


class CommandError(Exception):
    """Says what is wrong with what was typed."""


def parse_command(line: str) -> list[str]:
    """What was typed in small letters, the first word written out."""
    first, *rest = line.lower().replace(",", " ").split() or [""]
    return [(_LETTERS | _SYNONYMS).get(first, first), *rest] if first else []


def select_nodes(
    word: str, names: Sequence[str], nodes: Sequence[int], leader: int | None
) -> list[int]:
    """The nodes that a word of OF_NODES is about. Raises NotUnderstood.

    `nodes` are the numbers there are, `leader` is who leads now.
    """
    found = dict.fromkeys(number for name in names for number in _resolve_name(name, nodes, leader))
    if not found and word != "heal":
        raise CommandError(f"{word} which node?")
    if word == "cut" and len(found) != 2:
        raise CommandError("cut needs two nodes: who is not heard, and by whom")
    return list(found)


def _resolve_name(name: str, nodes: Sequence[int], leader: int | None) -> Sequence[int]:
    if name == "all":
        return nodes
    if name == "leader":
        if leader is None:
            raise CommandError("there is no leader now")
        return [leader]
    found = _NODE.fullmatch(name)
    if found is None or int(found[1]) not in nodes:
        raise CommandError(f"no node {name!r}: there are {', '.join(map(str, nodes))}")
    return [int(found[1])]
