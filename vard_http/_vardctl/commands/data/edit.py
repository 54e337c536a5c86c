"""`vardctl edit`, which opens a value in the user's editor."""

import re
import signal
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import click

from vard_http._command_line.seconds import Seconds
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_word
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.keyspace import CONFLICT_ERRORS, Keyspace, KeyState
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.output import escapes
from vard_http._vardctl.output.console import ExitCode, command_error, echo, echo_error
from vard_http._vardctl.output.objects import is_kubernetes_object

_MAX_FILE_SUFFIX_CHARACTERS: Final = 64


@click.command()
@click.argument("key", shell_complete=complete_key)
@click.option(
    "--ttl",
    type=Seconds(click.IntRange(min=1)),
    metavar="SECONDS",
    help="Set a new TTL. [default: keep the current one]",
)
@click.option(
    "--force",
    is_flag=True,
    help="Edit even a Kubernetes object, or a value in which the server may have replaced bytes.",
)
@click.option("--raw", is_flag=True, help="Give the editor a binary value without escapes.")
@pass_keyspace
def edit(keyspace: Keyspace, key: str, ttl: int | None, force: bool, raw: bool) -> None:
    r"""Edit the value of KEY in $VISUAL or $EDITOR.

    The value is written by compare-and-swap. If another client has changed KEY in the meantime,
    nothing is written and your text is saved in a file. A missing KEY is created. An unchanged
    value is not written. In a binary value, bytes are escaped as \xNN and backslashes as \\.
    """
    original = keyspace.read(key)
    if not original.index and (hint := keyspace.miss_hint(key)):
        echo_error(f"{one_line(key)} does not exist in {keyspace.name}{hint}")
    key = keyspace.normalize(key)
    shown = one_line(key)
    if original.is_directory:
        reason = f"{shown} is a directory, which has no value to edit"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if not (original.is_exact or force):
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"{shown} has U+FFFD in its value, which the v2 API returns in place of bytes that"
            " are not UTF-8; editing would lose them. Use --force to edit anyway",
        )
    if is_kubernetes_object(key, original.value) and not force:
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"{shown} belongs to Kubernetes, which cannot list its kind if one value is invalid."
            " Use `kubectl edit`, or --force to edit anyway",
        )
    value = original.value or b""
    is_escaped = escapes.is_binary(value) and not raw
    original_text = _editor_text(value, is_escaped)
    path = _create_file(key, original_text)
    try:
        _run_editor(path)
        text = path.read_bytes()
        if text == original_text:
            echo(f"{shown}: not changed, nothing written")
        else:
            outcome = _save(keyspace, key, ttl, original, _edited_value(text, is_escaped))
            echo(f"{shown}: {outcome}")
    except BaseException:
        # Whatever went wrong, the user's changes must not be lost.
        if path.read_bytes() != original_text:
            echo_error(f"Your text is saved in {shell_word(path)}")
        else:
            path.unlink()
        raise
    path.unlink()


def _editor_text(value: bytes, is_escaped: bool) -> bytes:
    """Returns the value with a final newline, which editors would add."""
    text = escapes.escape(value) if is_escaped else value
    return text + b"\n" if text else b""


def _edited_value(text: bytes, is_escaped: bool) -> bytes:
    """Reverses `_editor_text`. Raises CommandError for an invalid escape."""
    text = text.removesuffix(b"\n")
    try:
        return escapes.unescape(text) if is_escaped else text
    except ValueError as error:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"nothing written: {error}") from None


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


def _save(keyspace: Keyspace, key: str, ttl: int | None, original: KeyState, value: bytes) -> str:
    """Writes the edited value, and returns a description of the outcome."""
    try:
        index = keyspace.compare_and_swap(key, original, value, ttl)
    except CONFLICT_ERRORS as conflict:
        reason = f"{one_line(key)}: changed by another client in the meantime ({conflict})"
        raise command_error(ExitCode.SERVER_ERROR, reason) from None
    return f"{'written' if original.index else 'created'}, index {index}"
