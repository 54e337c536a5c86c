"""Keeps the spellings of etcd's tools working, but out of the help."""

import copy
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import click

CONNECTION_OPTIONS: Final[Mapping[str, Sequence[str]]] = {
    "endpoints": ("endpoint",),
    "cacert": ("ca-file",),
    "cert": ("cert-file",),
    "key": ("key-file",),
    "insecure-skip-tls-verify": (),
    "user": ("username",),
    "password": (),
}
"""Maps the options with which a command connects to their kept spellings.

The names are those of etcdctl's v3 client, and the kept ones those of its v2 client.
"""


class OptionWithKeptSpellings(click.Option):
    """Accepts all of its names, but leaves those in `kept` out of the help."""

    def __init__(self, names: Sequence[str], *, kept: Sequence[str], **settings: Any) -> None:
        super().__init__(names, **settings)
        self.kept = kept

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        shown = copy.copy(self)
        shown.opts = [name for name in self.opts if name not in self.kept]
        return click.Option.get_help_record(shown, ctx)


def option_with_kept[F: Callable[..., Any]](
    *names: str, kept: Sequence[str], **settings: Any
) -> Callable[[F], F]:
    """Works like `click.option`. The help leaves out those of the `names` that are in `kept`."""
    return click.option(*names, cls=OptionWithKeptSpellings, kept=kept, **settings)


def connection_option[F: Callable[..., Any]](
    name: str, parameter: str, prefix: str = "", **settings: Any
) -> Callable[[F], F]:
    """Declares one of CONNECTION_OPTIONS in all its spellings, after a `prefix` such as "from-"."""
    kept = [f"--{prefix}{spelling}" for spelling in CONNECTION_OPTIONS[name]]
    return option_with_kept(f"--{prefix}{name}", *kept, parameter, kept=kept, **settings)


def kept_command(command: click.Command) -> click.Command:
    """Returns a copy of `command` that neither the help nor a shell's completion lists."""
    hidden = copy.copy(command)
    hidden.hidden = True
    return hidden
