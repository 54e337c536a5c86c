"""Implements etcdctl's `member` commands, which show and change the membership."""

from collections.abc import Sequence

import click

from vard_http.ctl.api import api_flags, pass_backend
from vard_http.ctl.apis.membership import Membership
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import exact_arguments, no_arguments, positional
from vard_http.ctl.output.console import CommandError, ExitCode, echo, echo_error
from vard_http.gocompat.govalues import quote

_pass_membership = pass_backend(Membership, Membership)

_parse_id = exact_arguments("Provide a single member ID")
_parse_name_and_url = exact_arguments("Provide a name and a single member peerURL", count=2)
_parse_id_and_urls = exact_arguments(
    "Provide an ID and a list of comma separated peerURL"
    " (0xabcd http://example.com,http://example1.com)",
    count=2,
)


@click.group(cls=GoGroup)
@api_flags
def member() -> None:
    """List, add, remove and update members.

    Unless an API is chosen, this uses v2, or v3 if the members have v2 disabled.
    """


@member.command("list")
@no_arguments
@_pass_membership
def list_members(membership: Membership) -> None:
    """List the members and show which one is the leader."""
    members = membership.members()
    leader_id = membership.leader_id()
    for listed in members:
        peer_urls = ",".join(listed.peer_urls)
        if listed.name:
            echo(
                f"{listed.id}: name={listed.name} peerURLs={peer_urls}"
                f" clientURLs={','.join(listed.client_urls)}"
                f" isLeader={str(listed.id == leader_id).lower()}"
            )
        else:  # a member publishes its name when it first starts
            echo(f"{listed.id}[unstarted]: peerURLs={peer_urls}")


@member.command("add")
@positional("NAME PEER_URL", _parse_name_and_url)
@_pass_membership
def add_member(membership: Membership, arguments: Sequence[str]) -> None:
    """Add a member and print the settings to start it with."""
    name, url = arguments
    added = membership.add([url.strip()])
    echo(f"Added member named {name} with ID {added.id} to cluster")
    initial_cluster = ",".join(
        f"{name if listed.id == added.id else listed.name}={peer_url}"
        for listed in membership.members()
        for peer_url in listed.peer_urls
    )
    echo(f"\nETCD_NAME={quote(name)}")
    echo(f"ETCD_INITIAL_CLUSTER={quote(initial_cluster)}")
    echo('ETCD_INITIAL_CLUSTER_STATE="existing"')


@member.command("remove")
@positional("MEMBER_ID", _parse_id, "member_id")
@_pass_membership
def remove_member(membership: Membership, member_id: str) -> None:
    """Remove a member."""
    members = membership.members("Error while verifying ID against known members: ")
    for listed in members:
        if listed.name == member_id:
            echo_error(
                f"Found a member named {member_id}; if this is correct, please use its ID, eg:\n"
                f"\tvardctl member remove {listed.id}"
            )
    if all(listed.id != member_id for listed in members):
        reason = f"Couldn't find a member in the cluster with an ID of {member_id}."
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    membership.remove(member_id)
    echo(f"Removed member {member_id} from cluster")


@member.command("update")
@positional("MEMBER_ID PEER_URL,...", _parse_id_and_urls)
@_pass_membership
def update_member(membership: Membership, arguments: Sequence[str]) -> None:
    """Change the peer URLs of a member."""
    member_id, urls = arguments
    membership.update(member_id, [url.strip() for url in urls.split(",")])
    echo(f"Updated member with ID {member_id} in cluster")
