"""`vardctl dump`, which writes a subtree to a JSON or YAML file."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import IO, Final

import click

from vard_http._command_line.json_output import real_stdout, write_json
from vard_http._util.files import atomic_write
from vard_http._util.formatting import printable_path
from vard_http._vardctl.api import pass_backend
from vard_http._vardctl.apis.dump_format import FileFormat
from vard_http._vardctl.apis.hints import v3_has_keys
from vard_http._vardctl.apis.subtree import Source
from vard_http._vardctl.apis.transfer import Transfer, Writer
from vard_http._vardctl.apis.v2.transfer import V2Transfer
from vard_http._vardctl.apis.v3.transfer import V3Transfer
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import optional_argument
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo,
    echo_error,
    spinner,
)
from vard_http._vardctl.session import Session, pass_session
from vard_http.client._tree import path_of, text_of
from vard_http.client.requests import raw

_STDOUT: Final = 1
_STANDARD_DESCRIPTORS: Final = {"/dev/stdin": 0, "/dev/stdout": _STDOUT, "/dev/stderr": 2}
_DESCRIPTOR_DIRECTORIES: Final = (Path("/dev/fd"), Path("/proc/self/fd"))


@click.command()
@optional_argument("key", shell_complete=complete_key)
@click.option(
    "--format",
    "-f",
    "file_format",
    type=click.Choice(["json", "yaml"]),
    help="[default: yaml if FILE ends in .yaml or .yml, otherwise json]",
)
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, allow_dash=True, path_type=Path),
    metavar="FILE",
    help="Write to FILE instead of standard output. Only its owner can read it.",
)
@click.option(
    "--source",
    type=click.Choice(["auto", "backup", "listing"]),
    default="auto",
    help="How to read v2 nodes. `backup` is exact, but needs vard_http, and for hidden nodes the"
    " root role. `listing` works with every server, but omits hidden nodes and bytes that are not"
    " UTF-8. `auto` uses `backup` if it can, and otherwise `listing` if that omits nothing.",
)
@click.option(
    "--hidden",
    metavar="KEY",
    multiple=True,
    shell_complete=complete_key,
    help="Include this hidden v2 node when a listing is used. May be repeated.",
)
@pass_backend(V2Transfer, V3Transfer)
@pass_session
def dump(
    session: Session,
    transfer: Transfer,
    key: str,
    file_format: FileFormat | None,
    output: Path | None,
    source: Source,
    hidden: Sequence[str],
) -> None:
    """Write KEY and everything below it as JSON or YAML, for `vardctl load`.

    A v2 dump includes directories, remaining TTLs, hidden nodes and binary data. If the server
    cannot provide all of that, the command needs --source listing. A v3 dump is exact, and includes
    the keys' leases. Without KEY, all keys are dumped. That needs --v2 or --v3 if v3 has keys.
    """
    if output == Path("-"):
        output = None
    is_to_stdout = output is None or _descriptor_of(output) == _STDOUT
    # The null device stands in for a closed standard output, and would accept the dump.
    if sys.__stdout__ is None and is_to_stdout:
        raise command_error(ExitCode.BAD_ARGUMENTS, "standard output is closed")
    if file_format is None:
        is_yaml = output is not None and output.suffix in (".yaml", ".yml")
        file_format = "yaml" if is_yaml else "json"
    if session.options.json and is_to_stdout and file_format == "yaml":
        raise command_error(ExitCode.BAD_ARGUMENTS, "with --json, YAML needs --output FILE")
    _ = session.credentials  # The spinner would overwrite a password prompt.
    if not session.options.api and path_of(key) == b"/" and v3_has_keys(session):
        reason = "v3 has keys, or refuses to list them, and a dump is of one API: give --v2 or --v3"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    # The spinner would also overwrite a dump that goes to the terminal.
    waiting = spinner(f"reading {printable_path(raw(key)) or 'all keys'}")
    with _open_output(output) as write, nullcontext() if is_to_stdout else waiting:
        result = transfer.dump(key, file_format, source, hidden, write)
    if output is not None:
        echo_error(f"{output}: {result.summary}")
        if str(output) in ("json", "yaml"):
            echo_error(f"That is a file. For standard output, give --format {output} instead of -o")
    if not is_to_stdout:
        write_json({"file": str(output)})
    for warning in result.warnings:
        echo_error(warning)


@contextmanager
def _open_output(path: Path | None) -> Iterator[Writer]:
    """Yields the function that writes to `path`, or to standard output. Raises CommandError."""
    if path is None:
        yield _print_part
        return
    try:
        with _open_file(path) as file:
            yield file.write
    except OSError as error:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{path}: {error.strerror}") from error


def _print_part(part: bytes) -> None:
    with real_stdout():
        echo(text_of(part), end="")


def _open_file(path: Path) -> AbstractContextManager[IO[bytes]]:
    """Opens a descriptor, a pipe or a device. A file is replaced only if the block succeeds."""
    if (descriptor := _descriptor_of(path)) is not None:
        # On Linux, opening the path would lose the descriptor's offset and its append mode.
        return open(descriptor, "wb", closefd=False)
    if path.exists() and not path.is_file():
        return path.open("wb")
    return atomic_write(path)


def _descriptor_of(path: Path) -> int | None:
    """Returns the open file descriptor that a path such as /dev/stdout names, or None."""
    if path.parent in _DESCRIPTOR_DIRECTORIES and path.exists() and path.name.isdecimal():
        return int(path.name)
    return _STANDARD_DESCRIPTORS.get(str(path))
