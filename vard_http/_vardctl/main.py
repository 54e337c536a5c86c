"""The entry point of `vardctl`.

It defines the global options, lists the commands and turns errors into exit statuses. A command's
module is imported only when the command is used, which keeps start-up fast.

"vard" is the key-value store of the Verdi project.
"""

import importlib
import os
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from vard_http import __version__
from vard_http._command_line.json_output import JSON_HELP, only_json, write_json
from vard_http._command_line.spellings import kept_command, option_with_kept
from vard_http._command_line.words import check_options, reject_unused
from vard_http._util.escapes import one_line
from vard_http._util.invisible import clean_variables
from vard_http._util.output import run_reporting_errors
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.contexts import resolve_options
from vard_http._vardctl.etcdctl_forms import json_alternative
from vard_http._vardctl.global_options import FORMATS, split_global_options
from vard_http._vardctl.goflags import GO_DURATION, GoCommand, GoGroup
from vard_http._vardctl.json_commands import WITH_RESULT, WITHOUT_RESULT, find_command, no_json
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    from_client_error,
    ignore_unstarted_requests,
)
from vard_http._vardctl.output.streams import prepare_standard_streams
from vard_http._vardctl.session import DEFAULT_ENDPOINTS, V2, V3, Options, Session
from vard_http.client import ClientError

_INTERRUPTED_EXIT_CODE: Final = 130  # 128 + SIGINT, as shells report it
_SHORT_HELP_COLUMNS: Final = 100

_COMMAND_NAME: Final = "vardctl.command"
"""In click's `meta`, this maps to the result of `find_command`."""

SECTIONS: Final[Mapping[str, Mapping[str, str]]] = {
    "Keys": {
        "get": "commands.data.keys:get",
        "set": "commands.data.keys:set_key",
        "mk": "commands.data.keys:mk",
        "update": "commands.data.keys:update",
        "rm": "commands.data.keys:rm",
        "ls": "commands.data.keys:ls",
        "mkdir": "commands.data.directories:mkdir",
        "setdir": "commands.data.directories:setdir",
        "updatedir": "commands.data.directories:updatedir",
        "rmdir": "commands.data.directories:rmdir",
        "watch": "commands.data.watch:watch",
        "exec-watch": "commands.data.watch:exec_watch",
        "find": "commands.data.find:find",
        "history": "commands.data.history:history",
        "diff": "commands.data.diff:diff",
        "undo": "commands.data.undo:undo",
    },
    "Monitoring": {
        "status": "commands.monitoring.status:status",
        "check": "commands.monitoring.check:check",
        "top": "commands.monitoring.top:top",
        "slow": "commands.monitoring.slow:slow",
        "watchers": "commands.monitoring.watchers:watchers",
        "du": "commands.monitoring.du:du",
        "bench": "commands.monitoring.bench:bench",
    },
    "Cluster": {
        "cluster-health": "commands.cluster.cluster_health:cluster_health",
        "member": "commands.cluster.members:member",
        "backup": "commands.cluster.backup:backup",
    },
    "Access": {
        "user": "commands.cluster.auth:user",
        "role": "commands.cluster.auth:role",
        "auth": "commands.cluster.auth:auth",
        "why": "commands.cluster.why:why",
    },
    "Subtrees and values": {
        "tree": "commands.data.tree:tree",
        "dump": "commands.data.dump:dump",
        "load": "commands.data.load:load",
        "edit": "commands.data.edit:edit",
    },
    "Locks and elections": {
        "lock": "commands.coordination.lock:lock",
        "elect": "commands.coordination.lock:elect",
    },
    "Leases and maintenance (v3)": {
        "lease": "commands.coordination.lease:lease",
        "alarm": "commands.cluster.maintenance:alarm",
        "compact": "commands.cluster.maintenance:compact",
        "defragment": "commands.cluster.maintenance:defragment",
    },
    "Shell": {"context": "contexts:context", "completion": "completion:completion"},
    "Manual": {"docs": "docs:docs"},
    "Only if you run a standby, or go back to etcd while clients run": {
        "standby": "commands.cluster.standby:standby",
    },
    "Only if the cluster is the store of Kubernetes": {
        "kubernetes": "commands.kubernetes.group:kubernetes",
    },
}
"""Maps each heading of the help page to its commands, and each command to `module:attribute`."""

SECOND_NAMES: Final = {"set": "put", "rm": "del"}
"""These commands have one name in etcdctl's v2 client, and another in its v3 client."""

KEPT_COMMANDS: Final = {
    "defrag": "commands.cluster.maintenance:defragment",  # etcdctl's name
    "import": "commands.data.import_snapshot:import_snapshot",  # It reads only etcd 0.4's files.
}
"""These keep working, but the help does not list them."""

_LISTED_COMMANDS: Final = {
    name: location for commands in SECTIONS.values() for name, location in commands.items()
}
_COMMAND_LOCATIONS: Final[Mapping[str, str]] = {
    **_LISTED_COMMANDS,
    **{second: _LISTED_COMMANDS[name] for name, second in SECOND_NAMES.items()},
    **KEPT_COMMANDS,
}


class LazyGroup(GoGroup):
    """Imports the commands in `SECTIONS` on demand, and lists them by section in the help page."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # shell completion passes unfinished lines
            return super().parse_args(ctx, args)
        options, command = split_global_options(ctx, args)
        check_options(self, ctx, options)
        if alternative := json_alternative(options, command):
            reason = f"this command has no --output json: use `{alternative}`"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        ctx.meta[_COMMAND_NAME] = find_command(ctx, command)
        return super().parse_args(ctx, options + command)

    def invoke(self, ctx: click.Context) -> Any:
        name = ctx.meta[_COMMAND_NAME]
        if not (ctx.params["json"] and name):  # click reports a missing or unknown command.
            return super().invoke(ctx)
        if name not in WITH_RESULT | WITHOUT_RESULT:
            raise no_json(name)
        with only_json():
            status = super().invoke(ctx)
            if name in WITHOUT_RESULT:
                write_json({})
        return status

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_COMMAND_LOCATIONS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _COMMAND_LOCATIONS:
            return super().get_command(ctx, cmd_name)
        return _load_command(cmd_name)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Lists the commands before the options, which most users leave at their defaults."""
        self.format_commands(ctx, formatter)
        click.Command.format_options(self, ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for heading, names in SECTIONS.items():
            rows = [
                (_all_names(name), _load_command(name).get_short_help_str(_SHORT_HELP_COLUMNS))
                for name in names
            ]
            with formatter.section(heading):
                formatter.write_dl(rows)


def _all_names(name: str) -> str:
    return f"{name}, {SECOND_NAMES[name]}" if name in SECOND_NAMES else name


@cache
def _load_command(name: str) -> click.Command:
    module, _, attribute = _COMMAND_LOCATIONS[name].partition(":")
    command = getattr(importlib.import_module(f"vard_http._vardctl.{module}"), attribute)
    assert isinstance(command, click.Command)
    if name in KEPT_COMMANDS:
        command = kept_command(command)
    # A kept spelling shows the examples of its replacement.
    shown = (each for each, at in _LISTED_COMMANDS.items() if at == _COMMAND_LOCATIONS[name])
    _add_examples(command, next(shown, name) if command.hidden else name)
    return command


def _add_examples(command: click.Command, name: str) -> None:
    """Appends the matching lines of examples.txt to the help of a command and its subcommands."""
    text = Path(__file__).with_name("examples.txt").read_text()
    pattern = rf"(?m)^vardctl (?:-\S+ \S+ )*{name}\b.*"  # global options may precede the name
    examples = [f"  {line}" for line in re.findall(pattern, text)]
    # click does not rewrap a paragraph that starts with \b.
    command.epilog = "\n".join(["\b", "Examples:", *examples])
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            _add_examples(subcommand, f"{name} {subcommand.name}")


def _print_version(ctx: click.Context, _parameter: click.Parameter, given: bool) -> None:
    if not given or ctx.resilient_parsing:
        return
    if ctx.meta[_COMMAND_NAME]:
        reason = "-v is --version, which runs no command; --debug prints the requests"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    if ctx.params["json"]:
        with only_json():
            write_json({"version": __version__})
    else:
        echo(f"vardctl version: {__version__}\nAPI version: 2")
    ctx.exit()


# click uses the first variable that is set, so VARDCTL_* takes precedence over ETCDCTL_*.
@click.group(
    cls=LazyGroup,
    context_settings={"help_option_names": ["--help", "-h"]},
    epilog="Start with `vardctl check`, `vardctl tree` or `vardctl find TEXT`."
    " `vardctl help COMMAND` shows examples for each command.",
)
@click.option(
    "--context",
    metavar="NAME",
    default=Options.context,
    envvar="VARDCTL_CONTEXT",
    help="Use the cluster that `vardctl context save` stored under this name.",
)
@click.option(
    "--api",
    type=click.Choice([V2, V3]),
    envvar="VARDCTL_API",
    callback=lambda _ctx, _parameter, api: api or Options.api,
    help="The API for commands that have neither --v2 nor --v3. [default: 2]",
)
@api_flags
@click.option("--json", is_flag=True, is_eager=True, help=JSON_HELP)
@click.option(
    "--debug", is_flag=True, default=Options.debug, help="Print each request as a cURL command."
)
@click.option(
    "--no-sync",
    is_flag=True,
    default=Options.no_sync,
    help="Use the endpoints as given, without fetching the member list first.",
)
@option_with_kept(
    "--output",
    "-o",
    "--write-out",
    "-w",
    kept=["--write-out", "-w"],
    type=click.Choice(FORMATS),
    metavar="FORMAT",
    default=Options.output,
    show_default=True,
    help="etcdctl's formats for keys: simple, extended or json. Scripts should use --json.",
)
@option_with_kept(
    "--endpoints",
    "--endpoint",
    "--peers",
    "-C",
    kept=["--endpoint", "--peers", "-C"],
    metavar="URL,...",
    default=Options.endpoints,
    envvar=[
        "VARDCTL_ENDPOINTS",
        "VARD_CLUSTER",
        "ETCDCTL_ENDPOINTS",
        "ETCDCTL_ENDPOINT",
        "ETCDCTL_PEERS",
    ],
    help=f"Client URLs of the cluster, or HOST:PORT,... [default: {DEFAULT_ENDPOINTS}]",
)
@click.option(
    "--discovery-srv",
    "-D",
    metavar="DOMAIN",
    default=Options.discovery_srv,
    envvar=["VARDCTL_DISCOVERY_SRV", "ETCDCTL_DISCOVERY_SRV"],
    help="Look up the endpoints in the SRV records of this domain.",
)
@click.option(
    "--discovery-srv-name",
    metavar="NAME",
    default=Options.discovery_srv_name,
    envvar=["VARDCTL_DISCOVERY_SRV_NAME", "ETCDCTL_DISCOVERY_SRV_NAME"],
    help="Suffix of the service name in the SRV records.",
)
@click.option(
    "--insecure-discovery",
    is_flag=True,
    default=Options.insecure_discovery,
    envvar=["VARDCTL_INSECURE_DISCOVERY", "ETCDCTL_INSECURE_DISCOVERY"],
    help="Also accept SRV records of endpoints without TLS.",
)
@option_with_kept(
    "--cert-file",
    "--cert",
    kept=["--cert-file"],
    type=click.Path(),
    metavar="FILE",
    default=Options.cert_file,
    envvar=["VARDCTL_CERT_FILE", "ETCDCTL_CERT", "ETCDCTL_CERT_FILE"],
    help="TLS client certificate.",
)
@option_with_kept(
    "--key-file",
    "--key",
    kept=["--key-file"],
    type=click.Path(),
    metavar="FILE",
    default=Options.key_file,
    envvar=["VARDCTL_KEY_FILE", "ETCDCTL_KEY", "ETCDCTL_KEY_FILE"],
    help="Private key of the client certificate.",
)
@option_with_kept(
    "--ca-file",
    "--cacert",
    kept=["--ca-file"],
    type=click.Path(),
    metavar="FILE",
    default=Options.ca_file,
    envvar=["VARDCTL_CA_FILE", "ETCDCTL_CACERT", "ETCDCTL_CA_FILE"],
    help="CA certificates to trust.",
)
@click.option(
    "--insecure-skip-tls-verify",
    is_flag=True,
    default=Options.insecure_skip_tls_verify,
    envvar=["VARDCTL_INSECURE_SKIP_TLS_VERIFY", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY"],
    help="Accept any server certificate, and therefore also a man in the middle.",
)
@option_with_kept(
    "--username",
    "-u",
    "--user",
    kept=["--username"],
    metavar="NAME[:PASSWORD]",
    default=Options.username,
    envvar=["VARDCTL_USERNAME", "VARDCTL_USER", "ETCDCTL_USERNAME", "ETCDCTL_USER"],
    help="Authenticate as this user. Prompts for the password if it is omitted.",
)
@click.option(
    "--password",
    metavar="PASSWORD",
    default=Options.password,
    envvar=["VARDCTL_PASSWORD", "ETCDCTL_PASSWORD"],
    help="The password of a user that is given without one.",
)
@option_with_kept(
    "--timeout",
    "--dial-timeout",
    kept=["--dial-timeout"],
    type=GO_DURATION,
    metavar="DURATION",
    default=Options.timeout,
    envvar="ETCDCTL_DIAL_TIMEOUT",
    help="Timeout for a request to one member. [default: 2s]",
)
@option_with_kept(
    "--total-timeout",
    "--command-timeout",
    kept=["--command-timeout"],
    type=GO_DURATION,
    metavar="DURATION",
    default=Options.total_timeout,
    envvar="ETCDCTL_COMMAND_TIMEOUT",
    help="Timeout for a request across all members that are tried. [default: 5s]",
)
@click.option(
    "--version",
    "-v",
    is_flag=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version and exit.",
)
@click.pass_context
def vardctl(ctx: click.Context, /, **_: Any) -> None:
    """Inspect and change a vard_http or etcd cluster, through its v2 or v3 API."""
    options = resolve_options(ctx)
    name, colon, password = options.username.partition(":")
    if not name:
        reject_unused("without --user", "password")
    elif colon and password != options.password:
        reject_unused("for a user that is given as NAME:PASSWORD", "password")
    ctx.obj = Session(options)


def session_for(**given: object) -> Session:
    """Returns the session that vardctl would have if flags gave these fields of `Options`.

    The others come from the environment and the context. Raises CommandError.
    """
    _clean_environment()
    ctx = click.Context(vardctl, info_name="vardctl")
    for option in vardctl.params:
        if option.name in given:
            ctx.params[option.name] = given[option.name]
            ctx.set_parameter_source(option.name, ParameterSource.COMMANDLINE)
        else:
            option.handle_parse_result(ctx, {}, [])
    return Session(resolve_options(ctx))


def _clean_environment() -> None:
    os.environ.update(clean_variables(os.environ, ("VARDCTL_", "ETCDCTL_", "VARD_CLUSTER")))


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command line, given without the program name, and returns the exit status."""
    _clean_environment()
    prepare_standard_streams()
    if "_VARDCTL_COMPLETE" in os.environ:
        from vard_http._vardctl.shells import install_completers  # Commands do not need this.

        install_completers()
    argv = sys.argv[1:] if argv is None else argv
    try:
        return run_reporting_errors(partial(_run, argv), "Error:  ")
    except click.Abort, KeyboardInterrupt:
        ignore_unstarted_requests()
        return _INTERRUPTED_EXIT_CODE


def _run(argv: Sequence[str]) -> int:
    """Runs the command and prints its errors the way etcdctl does."""
    try:
        status = vardctl.main(argv, prog_name="vardctl", standalone_mode=False)
    except click.exceptions.NoArgsIsHelpError as error:
        echo(error.ctx.get_help())
        return ExitCode.SUCCESS
    except click.UsageError as error:
        # etcdctl prints the command's help page when it cannot parse the command line.
        is_json = any(re.fullmatch("--?json(=.*)?", word) for word in argv)
        if error.ctx is not None and isinstance(error.ctx.command, GoCommand) and not is_json:
            punctuation = "." if isinstance(error.ctx.command, GoGroup) else ":"
            message = one_line(error.format_message())
            echo(f"Incorrect Usage{punctuation} {message}\n\n{error.ctx.get_help()}")
            echo_error(message)
        else:
            click.UsageError(one_line(error.format_message()), error.ctx).show()
        return ExitCode.BAD_ARGUMENTS
    except click.ClickException as error:
        echo_error(f"Error:  {error.format_message()}")
        return ExitCode.BAD_ARGUMENTS
    except (ClientError, CommandError) as error:
        failure = error if isinstance(error, CommandError) else from_client_error(error)
        if failure.message is not None:
            with suppress(OSError):  # The status must tell of the failure even if no message can.
                echo_error(failure.message)
        return failure.status
    return status if isinstance(status, int) else ExitCode.SUCCESS
