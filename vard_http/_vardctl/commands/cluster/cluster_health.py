"""Implements etcdctl's `cluster-health`, which queries /health on every member."""

import time
from typing import Final

import click

from vard_http._command_line.json_output import write_json
from vard_http._vardctl.apis.membership import locate_members
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.options import no_arguments
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    explain,
    interruptible,
)
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClientError, Member

_CHECK_INTERVAL_SECONDS: Final = 10.0


@click.command("cluster-health", cls=GoCommand)
@click.option("--forever", "-f", is_flag=True, help="Check every 10 seconds until Ctrl-C.")
@no_arguments
@pass_session
def cluster_health(session: Session, forever: bool) -> None:
    """Check the health of every member."""
    with interruptible():
        try:
            members = locate_members(session)
        except ClientError as error:
            echo("cluster may be unhealthy: failed to list members")
            raise command_error(ExitCode.SERVER_ERROR, explain(error)) from error
        while True:
            healthy = [_report_member(session, member) for member in members]
            if all(healthy):
                echo("cluster is healthy")
            elif any(healthy):
                echo("cluster is degraded")
            else:
                echo("cluster is unavailable")
            records = [
                {"id": member.id, "name": member.name, "healthy": is_healthy}
                for member, is_healthy in zip(members, healthy, strict=True)
            ]
            write_json({"healthy": all(healthy), "members": records})
            if not forever:
                break
            echo("\nnext check after 10 second...\n")
            time.sleep(_CHECK_INTERVAL_SECONDS)
    if not all(healthy):
        raise CommandError(ExitCode.UNHEALTHY)


def _report_member(session: Session, member: Member) -> bool:
    """Prints and returns whether a member is healthy, according to its first reachable URL."""
    name = f"member {member.id}"
    if not member.client_urls:
        echo(f"{name} is unreachable: no available published client urls")
        return False
    for url in member.client_urls:
        try:
            healthy = session.client.health(url).healthy
        except (ClientError, ValueError) as error:  # ValueError: an unsupported URL scheme
            echo(f"failed to check the health of {name} on {url}: {error}")
        else:
            state = "healthy" if healthy else "unhealthy"
            echo(f"{name} is {state}: got {state} result from {url}")
            return healthy
    echo(f"{name} is unreachable: [{' '.join(member.client_urls)}] are all unreachable")
    return False
