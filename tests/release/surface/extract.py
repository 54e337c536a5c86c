"""Lists the documented Python names, commands, flags and variables of `vard_http`."""

import contextlib
import enum
import importlib
import inspect
import pkgutil
import re
from annotationlib import Format, get_annotations
from collections.abc import Iterator

import click

from vard_http._cli.main import SUBCOMMANDS
from vard_http._config.table import FLAG_SETTINGS, VARIABLE_SETTINGS
from vard_http._vardctl.main import vardctl

PACKAGES = (
    "vard_http",
    "vard_http.client",
    "vard_http.client.v3",
    "vard_http.embed",
    "vard_http.httpapi",
    "vard_http.pytest_plugin",
    "vard_http.raft",
)
"""All names that they export are public."""

RETURNED_CLASSES = (
    "vard_http.client.recipes.keepalive.AsyncKeepAlive",
    "vard_http.client.recipes.keepalive.KeepAlive",
    "vard_http.client.recipes.mirror.AsyncMirror",
    "vard_http.client.recipes.mirror.Mirror",
)
"""The clients return instances of these, although none of PACKAGES exports them."""

MADE_BY_CLIENT = re.compile(r".*\.(Async)?(Lock|Election|Watch|KeepAlive|Mirror|Txn|ClusterMember)")
"""Only a client or a cluster constructs these, so their constructors are not public."""

PROTOCOLS = {
    *("__enter__", "__exit__", "__aenter__", "__aexit__"),
    *("__iter__", "__next__", "__aiter__", "__anext__", "__getitem__", "__len__"),
}


def python_names() -> Iterator[str]:
    for package in map(importlib.import_module, PACKAGES):
        for name in getattr(package, "__all__", None) or list(vars(package)):
            value = getattr(package, name)
            if not name.startswith("_") and not inspect.ismodule(value):
                yield from described(f"{package.__name__}.{name}", value)
    for path in RETURNED_CLASSES:
        yield from described(path, pkgutil.resolve_name(path))


def described(path: str, value: object) -> Iterator[str]:
    """Yields the lines that record `value`: its path, and its parameters and attributes."""
    yield path
    if inspect.isfunction(value):
        yield from parameters(path, value)
    if not inspect.isclass(value):
        return
    if issubclass(value, BaseException):
        yield from (f"{path} is a {base.__name__}" for base in value.__mro__[1:-3])
    if not issubclass(value, enum.Enum) and not MADE_BY_CLIENT.fullmatch(path):
        yield from parameters(path, value)
    for name in sorted(attributes(value)):
        yield f"{path}.{name}"
        member = getattr(value, name, None)
        if name[0] != "_" and (inspect.isfunction(member) or inspect.ismethod(member)):
            yield from parameters(f"{path}.{name}", member)


def attributes(kind: type) -> set[str]:
    """Returns the public attributes of a class, including those that its constructor assigns."""
    names = PROTOCOLS & set(dir(kind))
    for base in kind.__mro__:
        if base.__module__.startswith("vard_http"):
            own = {*vars(base), *get_annotations(base, format=Format.STRING)}
            with contextlib.suppress(KeyError, OSError, TypeError):  # none, or a generated one
                source = inspect.getsource(vars(base)["__init__"])
                own.update(re.findall(r"self\.(\w+)(?:: [^=\n]+)? = ", source))
            names |= {name for name in own if name[0] != "_"}
    return names


def parameters(path: str, function) -> Iterator[str]:
    """Yields a line for each way to pass a parameter, and one for each optional parameter."""
    try:
        declared = inspect.signature(function, annotation_format=Format.STRING).parameters.values()
    except ValueError:  # an exception without a constructor of its own
        return
    for position, parameter in enumerate(each for each in declared if each.name != "self"):
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"{path}({parameter.name} at {position})"
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
            yield f"{path}({parameter.name}=)"
        if parameter.default is not parameter.empty:
            yield f"{path}({parameter.name} is optional)"


def click_command(path: str, command: click.Command) -> Iterator[str]:
    yield path
    context = click.Context(command)
    for option in command.params:
        if isinstance(option, click.Option):
            for name in (*option.opts, *option.secondary_opts):
                yield f"{path} {name}" + ("" if option.is_flag else " VALUE")
                yield from (
                    f"{path} {name} {choice}" for choice in getattr(option.type, "choices", ())
                )
            variables = [option.envvar] if isinstance(option.envvar, str) else option.envvar
            yield from (f"{path} ${name}" for name in variables or ())
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from click_command(f"{path} {name}", command.get_command(context, name))


def commands() -> Iterator[str]:
    yield from (f"vard-http --{name}" for name in FLAG_SETTINGS)
    yield from (
        f"vard-http $ETCD_{setting.variable_suffix}" for setting in VARIABLE_SETTINGS.values()
    )
    for name, path in SUBCOMMANDS.items():
        yield from click_command(f"vard-http {name}", pkgutil.resolve_name(path))
    yield from click_command("vardctl", vardctl)
    # `history` is no group, because its argument is a key. So ask its parser for the subcommand.
    if history := vardctl.get_command(click.Context(vardctl), "history"):
        with contextlib.suppress(click.ClickException):
            purge = history.make_context("history", ["purge"], resilient_parsing=True).command
            if purge is not history:
                yield from click_command("vardctl history purge", purge)
