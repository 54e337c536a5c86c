"""`vardctl edit`: a value in the user's own editor, written only over what was shown there."""

import re
import signal
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import click

from vard_http.client import Client, CompareFailed, KeyNotFound, NodeExists, v3
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import Exit, complain, failed, say
from vard_http.ctl.options import own_command
from vard_http.ctl.session import Session
from vard_http.transfer.tree import REPLACEMENT, path_of, text_of

CONFLICTS = (CompareFailed, KeyNotFound, NodeExists, v3.Conflict)


@own_command
@click.argument("key", shell_complete=complete_key)
def edit(session: Session, key: str, ttl: int | None, force: bool, of_v3: bool) -> None:
    """Edit the value of KEY in $VISUAL or $EDITOR.

    It is written by compare-and-swap: if somebody else changed KEY meanwhile, nothing is written,
    and your text is kept in a file. A KEY that does not exist is created. What was not changed is
    not written.
    """
    key = key if of_v3 else text_of(path_of(key))
    client = session.v3 if of_v3 else session.client
    base = look_up(client, key)
    if base.is_directory:
        raise failed(Exit.SERVER_ERROR, f"{key} is a directory, which has no value to edit")
    if REPLACEMENT in base.text and not force and not of_v3:
        raise failed(
            Exit.SERVER_ERROR,
            f"{key} has U+FFFD in its value, which servers show in place of bytes that are not"
            " UTF-8; those would be lost. --force edits what is shown",
        )
    name = re.sub(r"[^\w.-]", "_", key.rsplit("/", 1)[-1])[-64:]
    with tempfile.NamedTemporaryFile(prefix="vardctl-", suffix=f"-{name}", delete=False) as file:
        file.write(base.text)
    path = Path(file.name)
    try:
        say(f"{key}: {_edited(client, key, ttl, base, path)}")
    except BaseException:
        if path.read_bytes() != base.text:
            complain(f"Your text is kept in {path}")
        else:
            path.unlink()
        raise
    path.unlink()


@dataclass(frozen=True)
class Found:
    """A key of either API as it was read, at the moment `read`; `index` is 0 if there was none.

    A key of v3 has its revision for an index, and a lease in place of a TTL.
    """

    value: bytes | None = None
    index: int = 0
    ttl: int | None = None
    read: float = 0.0
    lease: int = 0
    is_directory: bool = False

    @property
    def text(self) -> bytes:
        """What the editor is given: it ends the last line, which the value does not have to."""
        return self.value + b"\n" if self.value else b""

    def ttl_left(self) -> int | None:
        """What is left of the TTL: a swap without one would make the key last for ever."""
        return None if self.ttl is None else max(1, round(self.ttl - time.monotonic() + self.read))


def look_up(client: Client | v3.Client, key: str) -> Found:
    if isinstance(client, v3.Client):
        found = client.get(key)
        return Found(found.value, found.revision, lease=found.lease) if found else Found()
    moment = time.monotonic()
    try:
        node = client.get(key, quorum=True).node
    except KeyNotFound:
        return Found()
    value = None if node.dir else (node.value or "").encode(errors="surrogateescape")
    return Found(value, node.modified_index, node.ttl, moment, is_directory=node.dir)


def swap(client: Client | v3.Client, key: str, base: Found, value: bytes, ttl: int | None) -> int:
    """Write a key if it is still `base`; returns its new index. Raises one of CONFLICTS."""
    if isinstance(client, v3.Client):
        lease = client.grant(ttl) if ttl else base.lease
        return client.put(key, value, lease=lease, if_revision=base.index)
    there = {"prev_index": base.index} if base.index else {"prev_exist": False}
    return client.set(key, text_of(value), ttl=ttl or base.ttl_left(), **there).node.modified_index


def _edited(client: Client | v3.Client, key: str, ttl: int | None, base: Found, path: Path) -> str:
    """Let the user edit the file, and write it; returns what was done."""
    # Ctrl-C in the editor must not end this process, which has yet to save the text.
    # A handler, unlike SIG_IGN, is not handed down to the editor.
    with ExitStack() as end:
        for number in (signal.SIGINT, signal.SIGQUIT):
            end.callback(signal.signal, number, signal.signal(number, lambda *_: None))
        click.edit(filename=path)
    text = path.read_bytes()
    if text == base.text:
        return "not changed, nothing written"
    try:
        index = swap(client, key, base, text.removesuffix(b"\n"), ttl)
    except CONFLICTS as conflict:
        message = f"{key}: somebody else changed it meanwhile ({conflict})"
        raise failed(Exit.SERVER_ERROR, message) from None
    return f"{'written' if base.index else 'created'}, index {index}"
