"""Keeps the promise of `--json`: standard output has nothing but JSON.

While a command runs with it, `sys.stdout` is standard error. So a prompt or a message cannot get
into the JSON, whichever code prints it. A child process would still inherit the real standard
output, which is why a command that runs the user's programs rejects `--json`.
"""

import functools
import json  # orjson rejects the surrogates that stand for bytes which are not UTF-8
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout
from contextvars import ContextVar
from typing import Any, Final, TextIO

import click

from vard_http._util.terminal import write

JSON_HELP: Final = "Print only JSON on standard output, and all messages on standard error."

_real_stdout: Final[ContextVar[TextIO]] = ContextVar("real_stdout")


@contextmanager
def only_json() -> Iterator[None]:
    """Sends all that the block prints to standard error, except for what `write_json` does."""
    token = _real_stdout.set(sys.stdout)
    try:
        with redirect_stdout(sys.stderr):
            yield
    finally:
        _real_stdout.reset(token)


def is_only_json() -> bool:
    """Returns whether the running command was given `--json`."""
    return _real_stdout.get(None) is not None


@contextmanager
def real_stdout() -> Iterator[None]:
    """Lets the block print to standard output, for JSON that is already encoded."""
    with redirect_stdout(_real_stdout.get(sys.stdout)):
        yield


def write_json(value: object) -> None:
    """Prints `value` as one line if the command was given `--json`, and otherwise nothing.

    The line is ASCII, so a terminal needs no escapes, which would make it invalid.
    """
    if is_only_json():
        with real_stdout():
            write(json.dumps(value))


def json_option(function: Callable[..., object]) -> Callable[..., None]:
    """Declares `--json` for a command of `vard-http`, which returns its result or None.

    Without a result, the JSON is an empty object.
    """

    @click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
    @functools.wraps(function)
    def call(*, as_json: bool = False, **arguments: Any) -> None:
        with only_json() if as_json else nullcontext():
            write_json(function(**arguments) or {})

    return call
