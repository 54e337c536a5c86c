"""Makes all members agree on `--v2-data`, which selects the store of the v2 keys.

The first member to start with the setting records it in the cluster.
"""

import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Final

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._replica import ReplicaError, ServerReplica, StartError, await_callback
from vard_http._statemachine.members import V2_DATA_SETTING_PATH
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Delete,
    Directory,
    Node,
    Store,
    StoreError,
)
from vard_http._util import clocks
from vard_http._util.formatting import summarize_paths

_OWN: Final = "own"
"""This value of `--v2-data` returns a cluster to v2's own store."""


async def agree_on_v2_data(replica: ServerReplica, setting: str) -> None:
    """Records `--v2-data` in the cluster, or raises StartError if it conflicts with the record."""
    while (command := _required_change(replica.store, setting)) is not None:
        # Another member may win the race. The next iteration then checks its value.
        with contextlib.suppress(ReplicaError, StoreError):
            await await_callback(partial(replica.proposals.propose, command))


def _required_change(store: Store, setting: str) -> Command | None:
    """Returns the command that records `setting`, or None if none is needed. Raises StartError."""
    node = store.peek(V2_DATA_SETTING_PATH)
    recorded = (node.value or b"").decode() if isinstance(node, Node) else ""
    if setting == _OWN:
        return Delete(clocks.time_ns(), V2_DATA_SETTING_PATH) if recorded else None
    if recorded not in ("", setting):
        raise StartError(
            f"the members of this cluster have --v2-data={recorded}: give it to this one, too, or"
            f" --v2-data={_OWN} to all of them, which leaves those keys to v3"
        )
    keys = store.peek(KEYS_PREFIX)
    if setting and isinstance(keys, Directory) and keys.children:
        raise StartError(_describe_own_keys(keys, setting))
    if recorded == setting:
        return None
    return Create(clocks.time_ns(), V2_DATA_SETTING_PATH, setting.encode())


def _describe_own_keys(keys: Directory, setting: str) -> str:
    """Returns the error for keys in v2's own store. It names those that no listing would show."""
    top_level = sorted(b"/" + name for name in keys.children)
    message = (
        f"--v2-data={setting} would hide the keys in the separate v2 store"
        f" ({summarize_paths(top_level)}): start all members with --v2-data={_OWN} and move them,"
        " as docs/guides/gateway.md says"
    )
    if hidden := sorted(_hidden_paths(keys)):
        message += (
            f". No listing shows the hidden {summarize_paths(hidden)}: name each to `move` with"
            " --hidden, and delete it by its name"
        )
    return message


def _hidden_paths(root: Directory) -> Iterator[bytes]:
    """Yields the outermost paths whose last name begins with an underscore."""
    stack = [(b"", root)]
    while stack:
        path, directory = stack.pop()
        for name, child in directory.children.items():
            if name.startswith(b"_"):
                yield path + b"/" + name
            elif isinstance(child, Directory):
                stack.append((path + b"/" + name, child))
