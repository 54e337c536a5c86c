"""Runs the subcommands of `vard-http` that only work on files."""

import contextlib
import io
import tempfile
from pathlib import Path

from vard_http.backup import command
from vard_http.backup.archive import write_archive


def run_command(name, *arguments):
    """Raises the error that the command line would print, or returns a status that it sets."""
    output = io.TextIOWrapper(io.BytesIO(), "utf-8")
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        return getattr(command, name).main(list(map(str, arguments)), standalone_mode=False)


def new_path(world):
    return Path(tempfile.mkdtemp(dir=world.root), "copy.backup")


def save(world, content):
    path = new_path(world)
    path.write_bytes(b"".join(write_archive(content.header, content.chunks())))
    return path
