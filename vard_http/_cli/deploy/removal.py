"""Removes a member from the running cluster of a site."""

import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from vard_http._backup.options import ConnectionOptions
from vard_http._cli.deploy.plan import ADMIN, DeployError, PlannedMember
from vard_http.client import ClientError, ClusterUnavailable, Member, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client.v3 import maintenance

_PATIENCE_SECONDS: Final = 20.0
"""This covers an election, and the five seconds until a new leader counts a member as healthy."""

_LIST_TIMEOUT_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 0.5
_TEMPORARY_REJECTIONS: Final = (
    ErrorText.NO_STABLE_LEADER,
    ErrorText.UNHEALTHY_CLUSTER,
    ErrorText.UNKNOWN_MEMBER,  # An earlier attempt has taken effect.
)


def admin_client(site: Path, endpoints: Sequence[str], connection: ConnectionOptions) -> v3.Client:
    """Returns a client that has the site's own files wherever `connection` names none.

    It uses no variable or context of vardctl, which could be for another cluster.
    """
    folder = site / ADMIN.name
    connection = replace(connection, ca_file=connection.ca_file or folder / "ca.pem")
    if not (connection.cert_file or connection.key_file):
        cert_file = folder / f"{ADMIN.name}.pem"
        key_file = folder / f"{ADMIN.name}-key.pem"
        connection = replace(connection, cert_file=cert_file, key_file=key_file)
    return connection.make_client(v3.Client, endpoints, connection.read_login())


def remove_from_cluster(
    client: v3.Client, member: PlannedMember, others: Sequence[PlannedMember]
) -> None:
    """Returns once a quorum has confirmed that the cluster lacks `member`. Raises DeployError."""
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while True:
        try:
            # Self-repair may give the member a new ID meanwhile.
            listed = client.call(maintenance.members(linearizable=True), _LIST_TIMEOUT_SECONDS)
            if (found := _find(listed, member, others)) is None:
                return
            client.call(maintenance.remove_member(found.id))
        except ClientError as error:
            if time.monotonic() > deadline or not _is_temporary(error):
                raise DeployError(
                    f"the cluster has not confirmed the removal of {member.name}, so the site is"
                    f" unchanged: {error}"
                ) from error
            time.sleep(_RETRY_SECONDS)


def _is_temporary(error: ClientError) -> bool:
    return isinstance(error, ClusterUnavailable) or any(
        text.matches(error) for text in _TEMPORARY_REJECTIONS
    )


def _find(
    listed: Sequence[Member], member: PlannedMember, others: Sequence[PlannedMember]
) -> Member | None:
    """Returns the cluster's entry for `member`. Raises DeployError if that is in doubt.

    A member has no name until it has started, and its URL may have changed since `init`.
    """
    urls = {url for each in listed for url in each.peer_urls}
    if not any(other.peer_url in urls for other in others):
        raise DeployError(
            f"the cluster has none of the site's other members, but {', '.join(sorted(urls))}"
        )
    matches = [
        each for each in listed if each.name == member.name or member.peer_url in each.peer_urls
    ]
    if len(matches) > 1 or any(each.name not in ("", member.name) for each in matches):
        entries = "; ".join(f"{each.name} at {','.join(each.peer_urls)}" for each in matches)
        raise DeployError(
            f"the site has {member.name} at {member.peer_url}, but the cluster has {entries};"
            " correct site.yaml, or remove the right one with `vardctl member remove`"
        )
    return matches[0] if matches else None
