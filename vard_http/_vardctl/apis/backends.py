"""Pairs the v2 and the v3 implementation of `Keyspace` for the commands on keys."""

from vard_http._vardctl.api import pass_backend
from vard_http._vardctl.apis.keyspace import Keyspace
from vard_http._vardctl.apis.v2.keyspace import V2Keyspace
from vard_http._vardctl.apis.v3.keyspace import V3Keyspace
from vard_http._vardctl.session import Session

pass_keyspace = pass_backend(V2Keyspace, V3Keyspace)
"""Declares `--v2` and `--v3`, and passes the chosen Keyspace as the first argument."""


def keyspace_of(session: Session) -> Keyspace:
    """Returns the keyspace of the session's API."""
    return session.select(V2Keyspace(session), V3Keyspace(session))


def keyspaces_of(session: Session) -> list[Keyspace]:
    """Returns the keyspace of the chosen API, or both if there is no choice."""
    return session.select_all(V2Keyspace(session), V3Keyspace(session))
