"""Implements etcdctl's `member` commands, which show and change the membership."""

import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import partial
from typing import Final

import click

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_line, shell_word
from vard_http._vardctl.api import api_flags, pass_from_session
from vard_http._vardctl.apis.membership import Membership
from vard_http._vardctl.goflags import GoGroup
from vard_http._vardctl.options import exact_arguments, no_arguments, positional, yes_option
from vard_http._vardctl.output.console import CommandError, ExitCode, confirm, echo, echo_error
from vard_http.client import Member
from vard_http.client._error_texts import ErrorText

_RETRY_SECONDS: Final = 0.5

_HEALTH_WAIT_SECONDS: Final = 12.0
"""A member may just be starting. etcd counts it as healthy only after five more seconds."""

_TEMPORARY_REJECTIONS: Final = (
    ErrorText.LEARNER_LAGS,
    ErrorText.SENT_TO_LEARNER,
    ErrorText.NO_STABLE_LEADER,
    ErrorText.UNHEALTHY_CLUSTER,
)

_pass_membership = pass_from_session(Membership)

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
    """List, add, promote, remove and update members.

    Unless an API is chosen, this uses v2, or v3 if the members have v2 disabled.
    """


@member.command("list")
@no_arguments
@_pass_membership
def list_members(membership: Membership) -> None:
    """List the members and show which one is the leader."""
    members = membership.members()
    leader_id = membership.leader_id()
    if is_only_json():
        records = [{**asdict(listed), "is_leader": listed.id == leader_id} for listed in members]
        write_json({"members": records})
        return
    for listed in members:
        peer_urls = ",".join(listed.peer_urls)
        if listed.name:
            echo(
                f"{listed.id}: name={one_line(listed.name)} peerURLs={peer_urls}"
                f" clientURLs={','.join(listed.client_urls)}"
                f" isLeader={str(listed.id == leader_id).lower()}"
            )
        else:  # a member publishes its name when it first starts
            echo(f"{listed.id}[unstarted]: peerURLs={peer_urls}")


@member.command("add")
@click.option("--learner", is_flag=True, help="Add it without a vote, so that the quorum stays.")
@click.option(
    "--promote",
    is_flag=True,
    help="Add it as a learner, wait until it has caught up, and give it its vote.",
)
@yes_option
@positional("NAME PEER_URL", _parse_name_and_url)
@_pass_membership
def add_member(
    membership: Membership, arguments: Sequence[str], learner: bool, promote: bool, yes: bool
) -> None:
    """Add a member and print the settings to start it with.

    If the cluster would have no quorum until the new member runs, it warns, and asks on a terminal.
    """
    name, urls = arguments
    if not (learner or promote) and _would_cost_quorum(membership):
        echo_error(
            f"Warning: with this voter, the cluster has no quorum until {one_line(name)} runs at"
            f" {one_line(urls)}."
            " If that URL is wrong, not even `member remove` works. A learner is safe:\n"
            f"\tvardctl member add --learner --promote {shell_line(arguments)}"
        )
        # Scripts cannot answer, and one that captures the output may hide the question.
        if not yes and all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr)):
            confirm("add it as a voter anyway")
    add = membership.add_learner if learner or promote else membership.add
    added = _add_once_healthy(partial(add, [url.strip() for url in urls.split(",")]))
    echo(f"Added member named {one_line(name)} with ID {added.id} to cluster")
    initial_cluster = ",".join(
        f"{name if listed.id == added.id else listed.name}={peer_url}"
        for listed in membership.members()
        for peer_url in listed.peer_urls
    )
    echo(f"\nETCD_NAME={_variable_value(name)}")
    echo(f"ETCD_INITIAL_CLUSTER={_variable_value(initial_cluster)}")
    echo('ETCD_INITIAL_CLUSTER_STATE="existing"')
    write_json({"id": added.id, "name": name, "initial_cluster": initial_cluster})
    if promote:
        echo_error(
            f"Waiting until {one_line(name)} has started and caught up. To continue later:\n"
            f"\tvardctl member promote --wait {added.id}"
        )
        _promote(membership, added.id, wait=True)


def _variable_value(text: str) -> str:
    """Returns `text` in double quotes like etcdctl, unless a shell would interpret it there."""
    is_literal = text.isprintable() and set(text).isdisjoint('"$`\\!')
    return f'"{text}"' if is_literal else shell_word(text)


def _would_cost_quorum(membership: Membership) -> bool:
    """Returns whether the running voters are a quorum now, but not with one voter more.

    If even fewer respond, either their client URLs cannot be reached from here, or nothing can be
    added anyway.
    """
    try:
        voters = membership.voters()
    except CommandError:
        return False  # The addition reports the cause.
    running = 1 if len(voters) == 1 else sum(map(membership.responds, voters))
    return len(voters) < 2 * running <= len(voters) + 1


def _add_once_healthy(add: Callable[[], Member]) -> Member:
    """Calls `add`, and repeats that for a while if the cluster is reported as unhealthy.

    A repeated request cannot add a second member, because its peer URLs are taken.
    """
    deadline = time.monotonic() + _HEALTH_WAIT_SECONDS
    while True:
        try:
            return add()
        except CommandError as error:
            if time.monotonic() > deadline or not ErrorText.UNHEALTHY_CLUSTER.matches(error):
                raise
        time.sleep(_RETRY_SECONDS)


@member.command("promote")
@click.option("--wait", is_flag=True, help="Wait until the learner has caught up.")
@positional("MEMBER_ID", _parse_id, "member_id")
@_pass_membership
def promote_member(membership: Membership, member_id: str, wait: bool) -> None:
    """Give a learner its vote."""
    _promote(membership, member_id, wait=wait)


def _promote(membership: Membership, member_id: str, *, wait: bool) -> None:
    is_retry = False
    while True:
        try:
            membership.promote(member_id)
            break
        except CommandError as error:
            lags = ErrorText.LEARNER_LAGS.matches(error)
            if is_retry and ErrorText.NOT_PROMOTABLE.matches(error) and not lags:
                break  # An attempt that timed out has taken effect.
            if not (wait and any(text.matches(error) for text in _TEMPORARY_REJECTIONS)):
                raise
        is_retry = True
        time.sleep(_RETRY_SECONDS)
    echo(f"Promoted member {member_id} in cluster")


@member.command("remove")
@positional("MEMBER_ID", _parse_id, "member_id")
@_pass_membership
def remove_member(membership: Membership, member_id: str) -> None:
    """Remove a member."""
    members = membership.members("Error while verifying ID against known members: ")
    for listed in members:
        if listed.name == member_id:
            echo_error(
                f"Found a member named {one_line(member_id)}; if this is correct, please use its"
                f" ID, eg:\n\tvardctl member remove {listed.id}"
            )
    if all(listed.id != member_id for listed in members):
        reason = f"Couldn't find a member in the cluster with an ID of {one_line(member_id)}."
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
