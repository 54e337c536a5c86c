"""Runs the subcommands of `vard-http` that only work on files."""

import contextlib
import io
import tempfile
from pathlib import Path

from vard_http._backup.archive import write_archive
from vard_http._cli import backup
from vard_http._cli.inspect import inspect


def run_command(name, *arguments):
    """Raises the error that the command line would print, or returns a status that it sets."""
    return output_of(name, *arguments)[0]


def output_of(name, *arguments):
    """Works like `run_command`, and also returns the standard output."""
    output = io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True)
    errors = io.TextIOWrapper(io.BytesIO(), "utf-8")
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(errors):
        command = inspect if name == "inspect" else getattr(backup, name)
        status = command.main(list(map(str, arguments)), standalone_mode=False)
    return status, output.buffer.getvalue().decode()


def new_path(world):
    return Path(tempfile.mkdtemp(dir=world.root), "copy.backup")


def save(world, content):
    path = new_path(world)
    path.write_bytes(b"".join(write_archive(content.header, content.chunks())))
    return path
