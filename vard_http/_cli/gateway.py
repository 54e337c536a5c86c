"""The command lines of `vard-http gateway` and `vard-http move`.

It is separate from gateway.py so that starting a member does not load the command-line code.
"""

from collections.abc import Sequence
from pathlib import Path

import click

from vard_http._backup import options
from vard_http._backup.options import ConnectionOptions
from vard_http._cli.move import move_keys
from vard_http._command_line.json_output import json_option
from vard_http._server.gateway import UpstreamConfig, parse_prefix
from vard_http._util.invisible import password_in
from vard_http.client import Client, v3
from vard_http.client.transport.endpoints import Endpoints


class _PassThroughCommand(click.Command):
    """Passes every argument that is not one of its own options on as a positional argument.

    click's `ignore_unknown_options` cannot do this: it would read a Go-style flag such as
    `-listen-client-urls=http://...` as a series of short options, one of which is -h.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        known = {
            name: option
            for option in self.params
            if isinstance(option, click.Option)
            for name in option.opts
        }
        own: list[str] = []
        others: list[str] = []
        expects_value = False
        for argument in args:
            name, equals, _ = argument.partition("=")
            if expects_value:
                own.append(argument)
                expects_value = False
            elif name in known:
                own.append(argument)
                expects_value = not equals and not known[name].is_flag
            else:
                others.append(argument)
        if expects_value:
            raise click.UsageError(f"Option '{own[-1]}' requires an argument.", ctx)
        return super().parse_args(ctx, [*own, "--", *others])


@click.command("gateway", cls=_PassThroughCommand, context_settings=options.HELP_LAYOUT)
@click.option(
    "--endpoints",
    required=True,
    metavar="URL,...",
    help="Client URLs of the upstream etcd. HOST:PORT means HTTPS if a TLS file is given for it.",
)
@click.option(
    "--prefix",
    default="/v2",
    show_default=True,
    metavar="PREFIX",
    help="Prefix of the v3 keys that hold the v2 tree.",
)
@click.option("--user", metavar="NAME", help="User to log in as at the upstream etcd.")
@click.option("--password-file", type=Path, metavar="FILE", help="File with that user's password.")
@click.option("--cacert", metavar="FILE", help="That etcd's CA; sets --peer-trusted-ca-file.")
@click.option("--cert", metavar="FILE", help="Client certificate for it; sets --peer-cert-file.")
@click.option("--key", metavar="FILE", help="Key of that certificate; sets --peer-key-file.")
@options.help_option
@click.argument("flags", nargs=-1, type=click.UNPROCESSED)
def gateway(
    endpoints: str,
    prefix: str,
    user: str | None,
    password_file: Path | None,
    flags: Sequence[str],
    cacert: str | None = None,
    cert: str | None = None,
    key: str | None = None,
) -> tuple[UpstreamConfig, Sequence[str]]:
    """Serve etcd's v2 API in front of an etcd that has only the v3 API.

    FLAGS are those of vard-http itself.
    """
    if bool(user) != bool(password_file):
        raise click.UsageError("--user needs --password-file, and the other way round")
    try:
        Endpoints(endpoints)  # The scheme of `host:port` depends on flags that are read later.
        password = _read_password(password_file) if password_file else user
    except (ValueError, OSError) as error:
        raise click.UsageError(str(error)) from error
    files = {"--peer-trusted-ca-file": cacert, "--peer-cert-file": cert, "--peer-key-file": key}
    tls_flags = [f"{flag}={file}" for flag, file in files.items() if file is not None]
    upstream = UpstreamConfig(endpoints.split(","), parse_prefix(prefix), user, password)
    return upstream, [*tls_flags, *flags]


def _read_password(file: Path) -> str:
    try:
        password = password_in(file.read_bytes())
    except ValueError as error:
        raise ValueError(f"--password-file {file}: {error}") from None
    if not password or password != password.strip():
        problem = "begins or ends with white space" if password else "is empty"
        click.echo(f"Warning: the password in {file} {problem}", err=True)
    return password


def read_gateway_options(arguments: Sequence[str]) -> tuple[UpstreamConfig, Sequence[str]]:
    """Returns the gateway's own options and the remaining flags, which are the server's.

    Raises SystemExit after it has printed the help or a usage error.
    """
    try:
        options.check_arguments(arguments)
        with gateway.make_context("vard-http gateway", list(arguments)) as context:
            parsed: tuple[UpstreamConfig, Sequence[str]] = gateway.invoke(context)
    except click.exceptions.Exit as finished:
        raise SystemExit(finished.exit_code) from None
    except click.ClickException as error:
        error.show()
        raise SystemExit(error.exit_code) from None
    return parsed


@click.command("move", context_settings=options.HELP_LAYOUT)
@click.option("--from", "source_url", required=True, metavar="URL", help="Client URL to read from.")
@click.option("--to", "target_url", required=True, metavar="URL", help="Client URL to write to.")
@click.option(
    "--prefix",
    metavar="PREFIX",
    help="Copy from v2 to the v3 keys below PREFIX, in the layout that gateways use.",
)
@click.option(
    "--from-prefix", metavar="PREFIX", help="Copy back, from the v3 keys below PREFIX to v2."
)
@options.hidden_option
@options.overwrite_option
@options.connection_options("source_options", "from-")
@options.connection_options("target_options", "to-")
@options.help_option
@json_option
def move(
    *,
    source_url: str,
    target_url: str,
    prefix: str | None,
    from_prefix: str | None,
    hidden: Sequence[str],
    overwrite: bool,
    source_options: ConnectionOptions,
    target_options: ConnectionOptions,
) -> None:
    """Copy v2 keys into an etcd's v3 store, or back, and follow their changes until Ctrl-C."""
    if prefix is not None and from_prefix is None:
        v2_client = source_options.make_client(Client, source_url, source_options.read_login())
        etcd = target_options.make_client(v3.AsyncClient, target_url, target_options.read_login())
        v3_prefix = parse_prefix(prefix)
    elif from_prefix is not None and prefix is None:
        v2_client = target_options.make_client(Client, target_url, target_options.read_login())
        etcd = source_options.make_client(v3.AsyncClient, source_url, source_options.read_login())
        v3_prefix = parse_prefix(from_prefix)
    else:
        raise click.UsageError("give --prefix, or --from-prefix to copy back")
    to_v3 = prefix is not None
    move_keys(v2_client, etcd, v3_prefix, to_v3=to_v3, hidden=hidden, overwrite=overwrite)
