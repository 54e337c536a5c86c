"""This module implements `vardctl edit`, which opens a value in the user's editor."""

import re
import signal
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import click

from vard_http.backup.tree import REPLACEMENT_CHARACTER
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error
from vard_http.ctl.key_state import (
    CONFLICT_ERRORS,
    AnyClient,
    KeyState,
    compare_and_swap,
    normalize_key,
    read_key,
    select_client,
)
from vard_http.ctl.options import optional_value_option, v3_option
from vard_http.ctl.session import Session, pass_session

_MAX_FILE_SUFFIX_CHARACTERS: Final = 64


@click.command()
@click.argument("key", shell_complete=complete_key)
@optional_value_option(
    "--ttl",
    type=click.IntRange(min=1),
    metavar="SECONDS",
    help="Set a new TTL. [default: keep the current one]",
)
@click.option(
    "--force", is_flag=True, help="Edit a value even if the server may have replaced bytes in it."
)
@v3_option
@pass_session
def edit(session: Session, key: str, ttl: int | None, force: bool, use_v3: bool) -> None:
    """Edit the value of KEY in $VISUAL or $EDITOR.

    The value is written by compare-and-swap. If another client has changed KEY in the meantime,
    nothing is written and your text is saved in a file. A missing KEY is created. An unchanged
    value is not written.
    """
    key = normalize_key(key, use_v3)
    client = select_client(session, use_v3)
    original = read_key(client, key)
    if original.is_directory:
        reason = f"{key} is a directory, which has no value to edit"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    original_text = _editor_text(original)
    if REPLACEMENT_CHARACTER in original_text and not force and not use_v3:
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"{key} has U+FFFD in its value, which the v2 API returns in place of bytes that are"
            " not UTF-8; editing would lose them. Use --force to edit anyway",
        )
    path = _create_file(key, original_text)
    try:
        _run_editor(path)
        echo(f"{key}: {_save(client, key, ttl, original, path.read_bytes())}")
    except BaseException:
        # Whatever went wrong, the user's changes must not be lost.
        if path.read_bytes() != original_text:
            echo_error(f"Your text is saved in {path}")
        else:
            path.unlink()
        raise
    path.unlink()


def _editor_text(state: KeyState) -> bytes:
    """Returns the value with a final newline, which editors would add. `_save` removes it."""
    return state.value + b"\n" if state.value else b""


def _create_file(key: str, text: bytes) -> Path:
    """Creates the file to edit. Its name ends like the key, so that editors detect the syntax."""
    name = re.sub(r"[^\w.-]", "_", key.rsplit("/", 1)[-1])[-_MAX_FILE_SUFFIX_CHARACTERS:]
    with tempfile.NamedTemporaryFile(prefix="vardctl-", suffix=f"-{name}", delete=False) as file:
        file.write(text)
    return Path(file.name)


def _run_editor(path: Path) -> None:
    # Ctrl-C in the editor must not kill this process, which still has to save the text. A no-op
    # handler is used because the editor would inherit SIG_IGN.
    with ExitStack() as stack:
        for signal_number in (signal.SIGINT, signal.SIGQUIT):
            previous_handler = signal.signal(signal_number, lambda *_: None)
            stack.callback(signal.signal, signal_number, previous_handler)
        click.edit(filename=path)


def _save(client: AnyClient, key: str, ttl: int | None, original: KeyState, text: bytes) -> str:
    """Writes the edited text if it has changed, and returns a description of the outcome."""
    if text == _editor_text(original):
        return "not changed, nothing written"
    try:
        index = compare_and_swap(client, key, original, text.removesuffix(b"\n"), ttl)
    except CONFLICT_ERRORS as conflict:
        reason = f"{key}: changed by another client in the meantime ({conflict})"
        raise command_error(ExitCode.SERVER_ERROR, reason) from None
    return f"{'written' if original.index else 'created'}, index {index}"
