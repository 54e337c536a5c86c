"""This module implements `vardctl dump`, which writes a v2 subtree to a JSON or YAML file."""

from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import click

from vard_http.backup.tree import (
    is_within,
    path_of,
    pluralize,
    possibly_mangled_paths,
    printable_path,
    summarize_paths,
    text_of,
)
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error, spinner
from vard_http.ctl.dump_format import Document, FileFormat, write_document
from vard_http.ctl.options import optional_value_option
from vard_http.ctl.session import Session, pass_session
from vard_http.ctl.subtree import Source, Subtree, read_subtree
from vard_http.files import atomic_write


@click.command()
@click.argument("key", default="/", shell_complete=complete_key)
@optional_value_option(
    "--format",
    "-f",
    "file_format",
    type=click.Choice(["json", "yaml"]),
    help="[default: yaml if FILE ends in .yaml or .yml, otherwise json]",
)
@optional_value_option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Write to FILE instead of standard output. Only its owner can read it.",
)
@click.option(
    "--source",
    type=click.Choice(["auto", "backup", "listing"]),
    default="auto",
    help="How to read the nodes. `backup` is exact, but needs vard_http and, with auth enabled, the"
    " root role. `listing` works with every server. `auto` uses `backup` if it can.",
)
@click.option(
    "--hidden",
    metavar="KEY",
    multiple=True,
    shell_complete=complete_key,
    help="Include this hidden node when a listing is used. May be repeated.",
)
@pass_session
def dump(
    session: Session,
    key: str,
    file_format: FileFormat | None,
    output: Path | None,
    source: Source,
    hidden: Sequence[str],
) -> None:
    """Write KEY and everything below it as JSON or YAML, for `vardctl load`.

    The dump includes directories, remaining TTLs, hidden nodes and binary data. If the server
    cannot provide all of that, a warning says what may be missing.
    """
    if file_format is None:
        is_yaml = output is not None and output.suffix in (".yaml", ".yml")
        file_format = "yaml" if is_yaml else "json"
    root = path_of(key)
    hidden_paths = [path_of(name) for name in hidden]
    for path in hidden_paths:
        if not is_within(path, root):
            reason = f"--hidden {printable_path(path)} is not below {printable_path(root)}"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    with spinner(f"reading {printable_path(root)}"):
        subtree = read_subtree(session.client, root, source=source, hidden=hidden_paths)
        taken = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        exact = not subtree.inexact_reason
        document = Document(root, subtree.tree, subtree.index, taken, exact)
        content = write_document(document, file_format)
    if output is None:
        echo(text_of(content), end="")
    else:
        try:
            with atomic_write(output) as file:
                file.write(content)
        except OSError as error:
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{output}: {error.strerror}") from error
        node_count = pluralize(len(subtree.tree), "node", "nodes")
        echo_error(f"{output}: {node_count} of {printable_path(root)}")
    if not exact:
        _warn_inexact(subtree)


def _warn_inexact(subtree: Subtree) -> None:
    echo_error(
        f"The dump is not exact, because {subtree.inexact_reason}: hidden nodes, whose names start"
        " with _, are missing unless named with --hidden"
    )
    if paths := possibly_mangled_paths(subtree.tree):
        echo_error(
            f"{pluralize(len(paths), 'node holds', 'nodes hold')} U+FFFD, which servers show for"
            f" bytes that are not UTF-8: {summarize_paths(paths)}"
        )
