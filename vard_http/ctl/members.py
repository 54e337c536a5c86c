"""etcdctl's commands for the cluster: `member`, `cluster-health` and `backup`."""

import time
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path

from vard_http.client import ClientError, Member, cluster
from vard_http.ctl.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    interruptible,
)
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import exact_arguments, go_command
from vard_http.ctl.session import Session
from vard_http.gocompat.govalues import quote

_BETWEEN = 10.0
"""Seconds from one look to the next with --forever."""

_TOLD = (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
"""Refusals that say in words what is wrong with an id or a URL."""

_name_and_url = exact_arguments("Provide a name and a single member peerURL", 2)
_id_and_urls = exact_arguments(
    "Provide an ID and a list of comma separated peerURL"
    " (0xabcd http://example.com,http://example1.com)",
    count=2,
)

member = GoGroup("member", help="List, add, remove and update members.")


@go_command("list", below=member)
def list_(session: Session) -> None:
    """List the members, and which of them leads."""
    members = session.admin_call(cluster.members(), told=())
    leader = session.admin_call(cluster.leader(), told=(), what="Failed to get leader:  ")
    for each in members:
        peers = ",".join(each.peer_urls)
        if each.name:
            echo(
                f"{each.id}: name={each.name} peerURLs={peers}"
                f" clientURLs={','.join(each.client_urls)}"
                f" isLeader={str(each.id == leader.id).lower()}"
            )
        else:
            echo(f"{each.id}[unstarted]: peerURLs={peers}")


@go_command("add NAME PEER_URL", _name_and_url, "given", below=member)
def add(session: Session, given: Sequence[str]) -> None:
    """Add a member, and show the settings that it is to start with."""
    name, url = given
    new = session.admin_call(cluster.add_member([url.strip()]), told=_TOLD)
    echo(f"Added member named {name} with ID {new.id} to cluster")
    initial_cluster = ",".join(
        f"{name if each.id == new.id else each.name}={peer_url}"
        for each in session.admin_call(cluster.members(), told=())
        for peer_url in each.peer_urls
    )
    echo(f"\nETCD_NAME={quote(name)}")
    echo(f"ETCD_INITIAL_CLUSTER={quote(initial_cluster)}")
    echo('ETCD_INITIAL_CLUSTER_STATE="existing"')


@go_command("remove MEMBER_ID", exact_arguments("Provide a single member ID"), "id", below=member)
def remove(session: Session, id: str) -> None:
    """Remove a member."""
    verifying = "Error while verifying ID against known members: "
    members = session.admin_call(cluster.members(), told=(), what=verifying)
    for each in members:
        if each.name == id:
            echo_error(
                f"Found a member named {id}; if this is correct, please use its ID, eg:\n"
                f"\tvardctl member remove {each.id}"
            )
    if id not in [each.id for each in members]:
        reason = f"Couldn't find a member in the cluster with an ID of {id}."
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    removing = f"Received an error trying to remove member {id}: "
    session.admin_call(cluster.remove_member(id), told=(), what=removing)
    echo(f"Removed member {id} from cluster")


@go_command("update MEMBER_ID PEER_URL,...", _id_and_urls, "given", below=member)
def update(session: Session, given: Sequence[str]) -> None:
    """Give a member other peer URLs."""
    id, urls = given
    call = cluster.update_member(id, [url.strip() for url in urls.split(",")])
    session.admin_call(call, told=_TOLD)
    echo(f"Updated member with ID {id} in cluster")


@go_command("cluster-health")
def cluster_health(session: Session, forever: bool) -> None:
    """Ask all members whether they are healthy."""
    with interruptible():
        try:
            members = session.client.members()
        except ClientError as error:
            echo("cluster may be unhealthy: failed to list members")
            raise command_error(ExitCode.SERVER_ERROR, error) from error
        while True:
            healthy = [_is_healthy(session, each) for each in members]
            word = "healthy" if all(healthy) else "degraded" if any(healthy) else "unavailable"
            echo(f"cluster is {word}")
            if not forever:
                break
            echo("\nnext check after 10 second...\n")
            time.sleep(_BETWEEN)
    if not all(healthy):
        raise CommandError(ExitCode.UNHEALTHY)


def _is_healthy(session: Session, each: Member) -> bool:
    """What the first client URL that answers says, which is told."""
    name = f"member {each.id}"
    if not each.client_urls:
        echo(f"{name} is unreachable: no available published client urls")
        return False
    for url in each.client_urls:
        try:
            healthy = session.client.health(url).healthy
        except (ClientError, ValueError) as error:  # ValueError: a URL of another kind
            echo(f"failed to check the health of {name} on {url}: {error}")
        else:
            word = "healthy" if healthy else "unhealthy"
            echo(f"{name} is {word}: got {word} result from {url}")
            return healthy
    echo(f"{name} is unreachable: [{' '.join(each.client_urls)}] are all unreachable")
    return False


@go_command("backup [FILE]")
def backup(
    session: Session,
    data_dir: str,
    wal_dir: str,
    backup_dir: str,
    backup_wal_dir: str,
    arguments: Sequence[str],
) -> None:
    """Write all that a cluster holds to FILE, or make a data directory of another one.

    With FILE a running node is asked for all it holds: keys, hidden ones too, users, roles and the
    last events. `vard-http restore` makes a new cluster of FILE.

    With --data-dir and --backup-dir nothing is asked over the network, as with etcdctl. What is
    made begins a new cluster of one member. It has the data of both APIs in one file, and no
    log apart from that.
    """
    from vard_http.backup import TransferError  # the server's code, which others do without
    from vard_http.backup.archive import back_up_member
    from vard_http.backup.new_cluster import copy_directory

    if backup_wal_dir:
        reason = "--backup-wal-dir is not for vard_http: it has nothing to put there"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    if arguments and not data_dir and not backup_dir:
        file = Path(arguments[0])
        try:
            head = back_up_member(session.client, file, lambda size: None)
        except (TransferError, OSError) as error:
            raise command_error(ExitCode.SERVER_ERROR, error) from error
        echo_error(f"{file}: index {head.etcd_index}, {file.stat().st_size} bytes")
    elif data_dir and backup_dir and not arguments:
        wal = Path(wal_dir) if wal_dir else None
        try:
            for note in copy_directory(Path(data_dir), wal, Path(backup_dir)):
                echo_error(note)
        except (TransferError, OSError) as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
    else:
        raise CommandError(ExitCode.BAD_ARGUMENTS, "Give a FILE, or --data-dir and --backup-dir")
