"""The command line of `vard-http gateway`."""

from collections.abc import Sequence
from pathlib import Path

import click

from vard_http._backup import options
from vard_http._cli.main import serve
from vard_http._server.gateway import UpstreamConfig, parse_prefix, run_gateway
from vard_http._util.user_text import read_password_file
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


@click.command("gateway", cls=_PassThroughCommand)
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
) -> int:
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
    if tls_flags and any(url.strip().startswith("http://") for url in endpoints.split(",")):
        raise click.UsageError("--cacert, --cert and --key have no effect on http://; use https://")
    upstream = UpstreamConfig(endpoints.split(","), parse_prefix(prefix), user, password)
    return serve([*tls_flags, *flags], lambda config: run_gateway(config, upstream), gateway=True)


def _read_password(file: Path) -> str:
    password = read_password_file(file)
    if not password or password != password.strip():
        problem = "begins or ends with white space" if password else "is empty"
        click.echo(f"Warning: the password in {file} {problem}", err=True)
    return password
