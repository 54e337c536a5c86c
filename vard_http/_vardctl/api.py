"""The flags `--v2` and `--v3`, which choose the API that a command uses.

A command that works with both APIs is written against an interface, such as `Keyspace`. The
packages `v2` and `v3` implement the interfaces, and `pass_backend` passes the chosen one.
"""

import functools
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

import click

from vard_http._vardctl.output.console import CommandError, ExitCode, command_error
from vard_http._vardctl.session import V2, V3, Session

type Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

_CHOICE: Final = "vardctl.api"
"""In click's `meta`, this maps to the API of the flag."""


def flagged_api(ctx: click.Context) -> str:
    """Returns the API of the `--v2` or `--v3` on the command line, or an empty string."""
    return str(ctx.meta.get(_CHOICE, ""))


def _choose(api: str, ctx: click.Context, _parameter: click.Parameter, given: bool) -> None:
    if not given:
        return
    if ctx.meta.setdefault(_CHOICE, api) != api:
        raise click.UsageError("--v2 and --v3 exclude each other", ctx)
    # The session does not exist yet while the global options are parsed.
    if session := ctx.find_object(Session):
        session.options = replace(session.options, api=api)


def api_flag[F: Callable[..., Any]](api: str, description: str) -> Callable[[F], F]:
    """Declares the flag that chooses one API. The command finds the choice in its session."""
    callback = functools.partial(_choose, api)
    return click.option(
        f"--v{api}", is_flag=True, expose_value=False, callback=callback, help=description
    )


def api_flags[F: Callable[..., Any]](function: F) -> F:
    """Declares `--v2` and `--v3`."""
    function = api_flag(V2, "Use the v2 API, even if v3 is the default.")(function)
    return api_flag(V3, "Use the v3 API.")(function)


def reject_api_flag(reason: str, *apis: str) -> None:
    """Raises CommandError if a flag has chosen one of `apis`, which the command cannot obey."""
    if (api := flagged_api(click.get_current_context())) in apis:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"--v{api} has no effect, because {reason}")


def _choose_only_v3(ctx: click.Context, parameter: click.Parameter, given: bool) -> None:
    _choose(V3, ctx, parameter, given)
    reject_api_flag("this command always uses the v3 API", V2)


v3_only = click.option(
    "--v3",
    is_flag=True,
    expose_value=False,
    callback=_choose_only_v3,
    help="This command always uses the v3 API.",
)
"""Lets a script pass `--v3` to every command, and rejects a global `--v2`."""


def pass_backend(v2: Callable[[Session], object], v3: Callable[[Session], object]) -> Decorator:
    """Declares `--v2` and `--v3`, and passes the chosen backend as the first argument."""
    return pass_from_session(lambda session: session.select(v2, v3)(session))


def pass_from_session(build: Callable[[Session], object]) -> Decorator:
    """Declares `--v2` and `--v3`, and passes what `build` returns as the first argument."""

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(function)
        def call(*arguments: Any, **options: Any) -> Any:
            session = click.get_current_context().find_object(Session)
            assert session is not None
            return function(build(session), *arguments, **options)

        return api_flags(call)

    return decorate


def needs_api(api: str, feature: str) -> CommandError:
    """Returns the error for a feature that only one API has."""
    return command_error(ExitCode.BAD_ARGUMENTS, f"{feature} needs the v{api} API: use --v{api}")
