"""The click options that backup, restore, import and move share."""

import functools
import getpass
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from vard_http._backup.errors import TransferError
from vard_http._command_line.spellings import CONNECTION_OPTIONS, connection_option
from vard_http._gocompat.govalues import parse_bool
from vard_http._util.invisible import describe_invisible
from vard_http._util.mistyped import describe_mistyped_path
from vard_http._util.user_text import NOT_UTF8, password_in
from vard_http.client import Tls

type CommandFunction = Callable[..., None]

REQUEST_TIMEOUT_SECONDS: Final = 60.0


def parse_path(value: str | Path) -> Path:
    """Converts an argument to a path. Raises ValueError if it is empty or mistyped.

    `Path` alone takes an unset variable for the working directory.
    """
    if problem := describe_mistyped_path(str(value)) if value else "the path is empty":
        raise ValueError(problem)
    return Path(value)


help_option: Final = click.help_option("-h", "--help")
name_option: Final = click.option(
    "--name", default="default", show_default=True, metavar="NAME", help="Name of the new member."
)
initial_cluster_option: Final = click.option(
    "--initial-cluster",
    default="",
    metavar="NAME=URL,...",
    help="Peer URLs of all new members (default: only this one, on http://localhost:2380).",
)
initial_cluster_token_option: Final = click.option(
    "--initial-cluster-token",
    default="",
    metavar="TOKEN",
    help="Determines the new cluster's IDs; must be the same for all members (default: derived"
    " from the data).",
)
identity_option: Final = click.option(
    "--identity",
    "identity_files",
    type=parse_path,
    multiple=True,
    metavar="FILE",
    help="Decrypt with the age keys in FILE. May be repeated.",
)
cluster_option: Final = click.option(
    "--cluster",
    default="",
    metavar="ID",
    help="Use only this cluster, incarnation or timeline, if the location has several.",
)


def ignored_option(*names: str, **settings: Any) -> Callable[[CommandFunction], CommandFunction]:
    """Adds an option that exists only so that the command lines of etcd's tools are accepted."""
    return click.option(*names, expose_value=False, hidden=True, **settings)


def check_arguments(arguments: Sequence[str]) -> None:
    """Raises UsageError for an empty value or an invisible character.

    An empty value usually comes from an unset variable. Only names of options are quoted, because
    of passwords.
    """
    for number, (previous, argument) in enumerate(pairwise(("", *arguments)), 1):
        if not argument or re.fullmatch("--[^=]+=", argument):
            option = argument[:-1] or (previous if re.fullmatch("--[^=]+", previous) else "")
            raise click.UsageError(f"{option or f'argument {number}'} is empty")
        if character := describe_invisible(argument):
            raise click.UsageError(f"argument {number} has {character}")


class GoFlagsCommand(click.Command):
    """A GoFlagsCommand also accepts `--flag=true` and `--flag=false`, as Go programs do."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        flags = {
            name: str(option.name)
            for option in self.params
            if isinstance(option, click.Option) and option.is_flag
            for name in option.opts
        }
        plain: list[str] = []
        for argument in args:
            name, equals, value = argument.partition("=")
            if not equals or name not in flags:
                plain.append(argument)
                continue
            try:
                is_true = parse_bool(value)
            except ValueError:
                raise click.UsageError(f"{name} is true or false, not {value!r}", ctx) from None
            if is_true:
                plain.append(name)
            else:
                ctx.default_map = {**(ctx.default_map or {}), flags[name]: False}
        return super().parse_args(ctx, plain)


def read_password(label: str) -> str:
    """Prompts for a password. Raises TransferError if it is empty or invalid."""
    try:
        if password := password_in(getpass.getpass(f"{label}: "), "the input"):
            return password
    except EOFError:
        pass
    except UnicodeError:
        raise TransferError(f"the input {NOT_UTF8}") from None
    except ValueError as error:
        raise TransferError(str(error)) from None
    raise TransferError("the password is empty")


class Login(NamedTuple):
    """Holds a user's name and password."""

    name: str
    password: str


@dataclass(frozen=True)
class ConnectionOptions:
    """ConnectionOptions hold the user and the TLS files for connecting to one server."""

    user: str
    ca_file: Path | None
    cert_file: Path | None
    key_file: Path | None
    password: str = field(default="", repr=False)
    verifies_server: bool = True

    def read_login(self) -> Login | None:
        """Returns the login, or None without a user. Prompts for a missing password."""
        name, colon, password = self.user.partition(":")
        if not name:
            return None
        if not colon:
            password = self.password or read_password(f"Password for {name}")
        return Login(name, password)

    @property
    def tls(self) -> Tls | None:
        if self.ca_file or self.cert_file or not self.verifies_server:
            return Tls(self.ca_file, self.cert_file, self.key_file, verify=self.verifies_server)
        return None

    def make_client[ClientT](
        self, client_class: Callable[..., ClientT], url: str | Sequence[str], login: Login | None
    ) -> ClientT:
        """Returns a client for one URL or several. Raises TransferError for invalid options."""
        name, password = login or (None, None)
        urls = [url] if isinstance(url, str) else url
        try:
            return client_class(
                urls,
                username=name,
                password=password,
                tls=self.tls,
                timeout=REQUEST_TIMEOUT_SECONDS,
            )
        except ValueError as error:
            raise TransferError(str(error)) from error


def connection_parameters(parameter: str) -> list[str]:
    """Returns click's names for the options that `connection_options(parameter)` adds."""
    return [f"{parameter}_{name.replace('-', '_')}" for name in CONNECTION_OPTIONS]


def connection_options(
    parameter: str, prefix: str = ""
) -> Callable[[CommandFunction], CommandFunction]:
    """Adds the options for the login and for TLS, each with a `prefix` such as "from-".

    The command receives them as one ConnectionOptions, in the argument named `parameter`.
    """

    def option(name: str, **settings: Any) -> Callable[[CommandFunction], CommandFunction]:
        return connection_option(name, f"{parameter}_{name.replace('-', '_')}", prefix, **settings)

    file_option = functools.partial(option, type=parse_path, metavar="FILE")

    def decorate(function: CommandFunction) -> CommandFunction:
        @option(
            "user",
            default="",
            metavar="NAME[:PASSWORD]",
            help="User to log in as. Prompts for the password if it is omitted.",
        )
        @option("password", default="", metavar="PASSWORD", help="That user's password.")
        @file_option("cacert", help="Certificates of the authorities to trust.")
        @file_option("cert", help="Client certificate.")
        @file_option("key", help="Key of the client certificate.")
        @option(
            "insecure-skip-tls-verify",
            is_flag=True,
            help="Accept any server certificate, and therefore also a man in the middle.",
        )
        @functools.wraps(function)
        def with_connection(**arguments: Any) -> None:
            connection = ConnectionOptions(
                user=arguments.pop(f"{parameter}_user"),
                ca_file=arguments.pop(f"{parameter}_cacert"),
                cert_file=arguments.pop(f"{parameter}_cert"),
                key_file=arguments.pop(f"{parameter}_key"),
                password=arguments.pop(f"{parameter}_password"),
                verifies_server=not arguments.pop(f"{parameter}_insecure_skip_tls_verify"),
            )
            function(**arguments, **{parameter: connection})

        return with_connection

    return decorate
