"""`--history-from`, which reads the past from a standby while the keys are written to etcd."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Final

import click

from vard_http._vardctl.apis.v3.ranges import KeyRange, directory_of
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import Session
from vard_http.client import v3
from vard_http.client.v3.keys import Page, read_page
from vard_http.client.v3.messages import PERMISSION_DENIED

_POLL_SECONDS: Final = 0.1

history_from_option = click.option(
    "--history-from", metavar="URLS", help="Read the old values from this standby."
)


@contextmanager
def history_session(session: Session, urls: str | None) -> Iterator[Session]:
    """Yields a session with the same credentials for `urls`, or without them `session` itself."""
    if not urls:
        yield session
        return
    with closing(Session(replace(session.options, endpoints=urls, discovery_srv=""))) as standby:
        standby.credentials = session.credentials
        yield standby


def await_standby(cluster: Session, standby: Session, key: bytes) -> None:
    """Waits until the standby has all that the cluster has now. Raises CommandError.

    One that is behind would hide changes, and one of another cluster would supply foreign values.
    """
    if standby is cluster:
        return
    key_range = _widest_readable_range(cluster, key)
    expected = cluster.v3.call(read_page(*key_range, 0, keys_only=True))

    def read(revision: int) -> Page:
        return standby.v3.call(read_page(*key_range, revision, keys_only=True, serializable=True))

    reached = 0
    deadline = 0.0
    while (revision := read(0).revision) < expected.revision:
        if revision > reached:
            reached = revision
            deadline = time.monotonic() + cluster.options.total_timeout
        elif time.monotonic() > deadline:
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"--history-from stays at revision {revision}, but the cluster is at"
                f" {expected.revision}: see `vardctl standby status`",
            )
        time.sleep(_POLL_SECONDS)
    if _revisions_of(read(expected.revision)) != _revisions_of(expected):
        reason = "--history-from has other keys than the cluster, so it is not its standby"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _revisions_of(page: Page) -> list[tuple[bytes, int, int]]:
    return [(kv.key, kv.created, kv.revision) for kv in page.keys]


def _widest_readable_range(cluster: Session, key: bytes) -> KeyRange:
    for key_range in map(KeyRange.of_prefix, (b"", directory_of(key))):
        try:
            cluster.v3.call(read_page(*key_range, 0, limit=1, keys_only=True))
            return key_range
        except v3.Refused as error:
            if error.code != PERMISSION_DENIED:
                raise
    return KeyRange(key)
