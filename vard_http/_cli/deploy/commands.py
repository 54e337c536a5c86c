"""The command lines that create and change a site, and `vard-http install`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from vard_http._backup.options import ConnectionOptions, connection_options, parse_path
from vard_http._cli.deploy.certificates import CA_DAYS, DEFAULT_DAYS, MAX_SERVER_DAYS
from vard_http._cli.deploy.certifier import Revocation
from vard_http._cli.deploy.plan import ADMIN, Application, DeployError, PlannedMember
from vard_http._cli.deploy.removal import admin_client, remove_from_cluster
from vard_http._cli.deploy.service import Installer
from vard_http._cli.deploy.site import NamedLists, Renewal, changing_site, create_site
from vard_http._cli.deploy.templates import cluster_line
from vard_http._command_line.json_output import json_option
from vard_http._command_line.spellings import connection_option
from vard_http._util.formatting import pluralize
from vard_http._util.shell import shell_word
from vard_http._util.terminal import write

_SHOW_DEFAULTS: Final = {"show_default": True}
_days_option: Final = click.option(
    "--days",
    type=click.IntRange(1, CA_DAYS),
    default=DEFAULT_DAYS,
    metavar="N",
    help="Days until the certificates expire.",
)
_site_option: Final = click.option(
    "--site",
    "path",
    type=parse_path,
    default="site",
    metavar="DIR",
    help="What `vard-http init` wrote.",
)


def _warn_of_long_validity(days: int) -> None:
    if days > MAX_SERVER_DAYS:
        write(
            "Warning: macOS and iOS will reject the members' certificates, which last too long."
            f" For clients there, run `vard-http renew --days {MAX_SERVER_DAYS}`.",
            err=True,
        )


@click.command(context_settings=_SHOW_DEFAULTS)
@click.option(
    "--member",
    "members",
    multiple=True,
    required=True,
    metavar="NAME=HOST",
    help="A member and its IP address or host name. Repeat it for each.",
)
@click.option(
    "--out", type=parse_path, default="site", metavar="DIR", help="A new or empty directory."
)
@_days_option
@json_option
def init(members: Sequence[str], out: Path, days: int) -> None:
    """Write the certificates and configuration files of a new cluster.

    A member's full form is NAME=HOST[:PORT][,ALIAS...]. Clients use PORT (2379), peers the next
    port, and metrics the one after that. An ALIAS is a further name or address for its
    certificates, such as a load balancer's.

    \b
    Example:
      vard-http init --member node1=10.0.0.1 --member node2=10.0.0.2 --member node3=10.0.0.3
    """
    parsed = [PlannedMember.parse(text) for text in members]
    create_site(out, parsed, days)
    write(
        f"Wrote {out}. Its certificates expire in {pluralize(days, 'day', 'days')}."
        f" Keep {out / 'ca'} secret."
    )
    _warn_of_long_validity(days)
    if len(parsed) % 2 == 0:
        write(f"Note: {len(parsed)} members tolerate no more failures than {len(parsed) - 1}.")
    write("Copy each member's folder to its machine, and run there as root:")
    for member in parsed:
        write(f"    vard-http install {member.name}    # on {member.host}")
    write("When all members run, turn on users from here:")
    write(f"    . {shell_word(out / 'admin' / 'env')}\n    vardctl auth setup")


@click.command(context_settings=_SHOW_DEFAULTS)
@click.argument("name")
@click.option(
    "--no-user",
    is_flag=True,
    help="Omit the common name, for a client of v3's JSON gateway that logs in with a password.",
)
@_site_option
@_days_option
@json_option
def issue(name: str, no_user: bool, path: Path, days: int) -> None:
    """Issue a client certificate for the user NAME, in the site's folder NAME.

    After `vard-http revoke NAME`, it gives that client or member a new key and certificate.
    """
    with changing_site(path, days) as site:
        holder = site.plan.holders.get(name)
        is_revoked = site.is_revoked(name)
        if is_revoked and (isinstance(holder, PlannedMember) or holder is ADMIN):
            if no_user:
                raise DeployError(f"--no-user is only for applications, and {name} is none")
            site.reissue(holder)
        elif is_revoked and isinstance(holder, Application) and not no_user:
            site.add_application(holder)  # One that was issued with --no-user stays without.
        else:
            site.add_application(Application(name, "" if no_user else name))
    if isinstance(holder, PlannedMember):
        write(f"Wrote {path / name}, with new keys. Copy it to {holder.host}, and run as root:")
        write(f"    vard-http install {name}")
        return
    if is_revoked:
        write(f"Wrote {path / name}, with a new key. Give it to its user.")
        return
    write(f"Wrote {path / name}. To create its user, with access to its own keys:")
    write(f"    vardctl auth setup --grant '{name}=/{name}/*'")
    if no_user:
        write(f"    vardctl user passwd --v3 {name}")
        write(f"    vardctl user passwd --v2 {name}")


@click.command("add-member", context_settings=_SHOW_DEFAULTS)
@click.argument("text", metavar="NAME=HOST[:PORT][,ALIAS...]")
@_site_option
@_days_option
@json_option
def add_member(text: str, path: Path, days: int) -> None:
    """Write the folder of a member that will join the running cluster.

    It also adds the member to the lists in the site's other configuration and env files.
    """
    member = PlannedMember.parse(text)
    with changing_site(path, days) as site:
        edited = site.add_member(member)
    _warn_of_long_validity(days)
    for name in (f"{member.name}.pem", f"{member.name}-peer.pem"):
        if not (path / member.name / name).exists():
            write(f"Note: the cluster uses your own CA; issue {path / member.name / name} with it.")
    for file in edited:
        write(f"Note: the list of members in {file} was edited; add {member.name} yourself.")
    write(f"Wrote {path / member.name}. Copy it to {member.host}, and run there as root:")
    write(f"    vard-http install {member.name}\nThen admit it from here:")
    write(f"    vardctl member add --learner --promote {member.name} {shell_word(member.peer_url)}")
    write("Finally, copy its line initial-cluster to the others' configurations, and restart them.")
    write("If you have changed their settings, such as for backups, change its settings too.")


@click.command("remove-member", context_settings=_SHOW_DEFAULTS)
@click.argument("name")
@_site_option
@connection_option(
    "endpoints",
    "endpoints",
    metavar="URL,...",
    help="Client URLs, as of tunnels (default: those of the site's other members).",
)
@connection_options("connection")
@json_option
def remove_member(
    name: str, path: Path, endpoints: str | None, connection: ConnectionOptions
) -> None:
    """Remove a member from the running cluster and from the site, and revoke its certificates.

    By default, it connects with the site's certificate admin. If it is interrupted, repeat it.
    """
    with changing_site(path) as site:
        member = site.plan.holders.get(name)
        others = [other for other in site.plan.members if other.name != name]
        if isinstance(member, PlannedMember):
            if not others:
                raise DeployError(f"{name} is the only member; add its successor first")
            revocation = site.revoke(member)
            lists = site.name_revocation_lists()
            urls = endpoints.split(",") if endpoints else [other.client_url for other in others]
            with admin_client(path, urls, connection) as client:
                remove_from_cluster(client, member, others)
            edited = site.drop_member(member)
            _report_revocation(name, revocation, lists)
            for file in edited:
                write(f"Note: the list of members in {file} was edited; remove {name} yourself.")
        elif member or name not in site.removed_members():
            names = ", ".join(other.name for other in others)
            raise DeployError(f"{path} has no member {shell_word(name)}, only {names}")
    write(f"Removed {name}. Its folder is now in {site.removed_folder(name)}.")
    write("If its machine still runs, disable the service vard-http there, and delete its data.")
    _advise_installation(path, others)
    write("Then put this line into their configuration files, and restart them one at a time:")
    write(f"    {cluster_line(site.plan)}")
    write("Finally, give the applications their folders again, whose env lists the members.")


@click.command(context_settings=_SHOW_DEFAULTS)
@click.argument("name")
@_site_option
@json_option
def revoke(name: str, path: Path) -> None:
    """Revoke all certificates of the application or member NAME.

    Once a member has its folder again, it ends their connections and rejects them, without a
    restart. `vard-http issue NAME` then makes a new key and certificate.
    """
    with changing_site(path) as site:
        holder = site.plan.holders.get(name)
        if holder is None:
            names = ", ".join(site.plan.holders)
            raise DeployError(f"{path} has no certificate for {shell_word(name)}, only for {names}")
        revocation = site.revoke(holder)
        if files := revocation.foreign_files:
            raise DeployError(f"{files[0]} is from your own CA; revoke it there")
        if not revocation.has_revoked:
            raise DeployError(f"{path / name} has no certificate to revoke; put it back")
        lists = site.name_revocation_lists()
    _report_revocation(name, revocation, lists)
    write(f"Revoked the certificates of {name}. They work until the members have the new lists.")
    if isinstance(holder, PlannedMember):
        write(f"{name} is then cut off, and counts as a failed member. To keep it, first run:")
        write(f"    vard-http issue {name}")
    _advise_installation(path, site.plan.members)


def _report_revocation(name: str, revocation: Revocation, lists: NamedLists) -> None:
    """Warns of each way in which a certificate of `name` may go on working."""
    warnings = [
        f"{file} is from your own CA; revoke it there." for file in revocation.foreign_files
    ]
    if not (revocation.has_revoked or warnings):
        warnings.append(f"the site has no certificate of {name}, so none was revoked.")
    if revocation.may_be_incomplete:
        warnings.append(
            f"if vard-http 0.14 or earlier has renewed {name}, the certificates from before that"
            " are not known, and work until they expire."
        )
    warnings += [f"{file} names other revocation lists than the site's." for file in lists.others]
    warnings += [
        f"{file} has got new settings for the revocation lists. Its member accepts {name} until it"
        " restarts with them."
        for file in lists.added
    ]
    for warning in warnings:
        write(f"Warning: {warning}", err=True)


def _advise_installation(path: Path, members: Sequence[PlannedMember]) -> None:
    write("Copy these folders to their machines, and run there as root:")
    for member in members:
        write(f"    vard-http install {member.name}    # {path / member.name}, on {member.host}")


@click.command(context_settings=_SHOW_DEFAULTS)
@click.option(
    "--drop-names", is_flag=True, help="Renew even a certificate that loses a host or its user."
)
@_site_option
@_days_option
@json_option
def renew(path: Path, days: int, drop_names: bool = False) -> None:
    """Renew the certificates of the CAs, all members and all clients, even if they have expired.

    Old and new certificates work together, so install them in any order. Keys are kept, and a
    missing one is created.
    """
    with changing_site(path, days) as site:
        outcomes = site.renew()
        losses = site.certifier.lost_names()
        for file, names in losses.items():
            write(f"{file} loses {', '.join(names)}.", err=True)
        if losses and not drop_names:
            raise DeployError(
                f"nothing was renewed; correct {path / 'ca' / 'site.yaml'}, or give --drop-names"
                " if these names are no longer used"
            )
    for file in site.certifier.kept_authorities():
        write(f"Note: {file} is your own CA. It has signed, but was not renewed itself.")
    _warn_of_long_validity(days)
    for name, outcome in outcomes.items():
        if outcome is Renewal.DONE:
            valid_days = site.certifier.valid_days(site.plan.holders[name])
            limit = ", until its CA expires" if valid_days < days else ""
            write(f"Renewed {path / name} for {pluralize(valid_days, 'day', 'days')}{limit}.")
        elif outcome is Renewal.REVOKED:
            write(f"Not renewed: {name} is revoked. `vard-http issue {name}` makes a new key.")
        else:
            remedy = "If it is in use, put it back, or create it empty for new keys, and repeat."
            write(f"Not renewed: {path / name} is missing. {remedy}", err=True)
    write("Copy each folder to its machine. For a member, repeat `vard-http install` there.")


@click.command(context_settings=_SHOW_DEFAULTS)
@click.argument("folder", type=parse_path, default=".")
@click.option("--replace-config", is_flag=True, help="Also replace the installed vard-http.yaml.")
@click.option(
    "--root",
    type=parse_path,
    default="/",
    metavar="DIR",
    help="Install into another root directory, such as an image, and start nothing.",
)
@json_option
def install(folder: Path, replace_config: bool, root: Path) -> None:
    """Install the member in FOLDER as the systemd service vard-http, and start it.

    FOLDER has a vard-http.yaml and the certificates that it names. If the member is already
    installed, this replaces only its certificates, without a restart.
    """
    Installer(root, write).install(folder, replace_config=replace_config)
