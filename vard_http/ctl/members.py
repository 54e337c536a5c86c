"""This module implements etcdctl's `member` commands, which show and change the membership."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from vard_http.client import cluster
from vard_http.ctl.console import CommandError, ExitCode, echo, echo_error
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import exact_arguments, no_arguments, positional
from vard_http.ctl.session import Session, pass_session
from vard_http.gocompat.govalues import quote

_DETAILED_STATUSES: Final = (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
"""Responses with these statuses explain what is wrong with an ID or a URL."""

_parse_id = exact_arguments("Provide a single member ID")
_parse_name_and_url = exact_arguments("Provide a name and a single member peerURL", count=2)
_parse_id_and_urls = exact_arguments(
    "Provide an ID and a list of comma separated peerURL"
    " (0xabcd http://example.com,http://example1.com)",
    count=2,
)

member = GoGroup("member", help="List, add, remove and update members.")


@member.command("list")
@no_arguments
@pass_session
def list_members(session: Session) -> None:
    """List the members and show which one is the leader."""
    members = session.admin_call(cluster.members(), detailed_statuses=())
    leader = session.admin_call(
        cluster.leader(), detailed_statuses=(), error_prefix="Failed to get leader:  "
    )
    for listed in members:
        peer_urls = ",".join(listed.peer_urls)
        if listed.name:
            echo(
                f"{listed.id}: name={listed.name} peerURLs={peer_urls}"
                f" clientURLs={','.join(listed.client_urls)}"
                f" isLeader={str(listed.id == leader.id).lower()}"
            )
        else:  # a member publishes its name when it first starts
            echo(f"{listed.id}[unstarted]: peerURLs={peer_urls}")


@member.command("add")
@positional("NAME PEER_URL", _parse_name_and_url)
@pass_session
def add_member(session: Session, arguments: Sequence[str]) -> None:
    """Add a member and print the settings to start it with."""
    name, url = arguments
    added = session.admin_call(cluster.add_member([url.strip()]), _DETAILED_STATUSES)
    echo(f"Added member named {name} with ID {added.id} to cluster")
    initial_cluster = ",".join(
        f"{name if listed.id == added.id else listed.name}={peer_url}"
        for listed in session.admin_call(cluster.members(), detailed_statuses=())
        for peer_url in listed.peer_urls
    )
    echo(f"\nETCD_NAME={quote(name)}")
    echo(f"ETCD_INITIAL_CLUSTER={quote(initial_cluster)}")
    echo('ETCD_INITIAL_CLUSTER_STATE="existing"')


@member.command("remove")
@positional("MEMBER_ID", _parse_id, "member_id")
@pass_session
def remove_member(session: Session, member_id: str) -> None:
    """Remove a member."""
    members = session.admin_call(
        cluster.members(),
        detailed_statuses=(),
        error_prefix="Error while verifying ID against known members: ",
    )
    for listed in members:
        if listed.name == member_id:
            echo_error(
                f"Found a member named {member_id}; if this is correct, please use its ID, eg:\n"
                f"\tvardctl member remove {listed.id}"
            )
    if all(listed.id != member_id for listed in members):
        reason = f"Couldn't find a member in the cluster with an ID of {member_id}."
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    session.admin_call(
        cluster.remove_member(member_id),
        detailed_statuses=(),
        error_prefix=f"Received an error trying to remove member {member_id}: ",
    )
    echo(f"Removed member {member_id} from cluster")


@member.command("update")
@positional("MEMBER_ID PEER_URL,...", _parse_id_and_urls)
@pass_session
def update_member(session: Session, arguments: Sequence[str]) -> None:
    """Change the peer URLs of a member."""
    member_id, urls = arguments
    call = cluster.update_member(member_id, [url.strip() for url in urls.split(",")])
    session.admin_call(call, _DETAILED_STATUSES)
    echo(f"Updated member with ID {member_id} in cluster")
