"""Reads the past values of v2 keys, and checks the answers of members up to 0.11.

Those do not notice that their history has lost a part of its oldest write, or all of its changes.
"""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from vard_http._undo.plan import Past
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.recent_writes import (
    MAX_WRITES,
    QUERY_TIMEOUT_SECONDS,
    history_query,
    recent_writes,
)
from vard_http._vardctl.session import V2, Session
from vard_http.client import ApiError, EtcdError, history
from vard_http.client.requests import raw

_UNCHECKED_INDEXES: Final = 64
"""An old member takes a history that begins within these first indexes for complete."""


def past_of_subtree(session: Session, key: str, moment: Moment) -> Past:
    """Returns the keys at or below `key` that have changed since `moment`, as they were."""
    call = history.past(
        key, revision=moment.revision, at=moment.at, partial=True, until=moment.until
    )
    call = replace(call, timeout=QUERY_TIMEOUT_SECONDS)
    past = session.client.call(call)
    if past.reports_gaps:
        return past
    # An old member also answers while it lags. After a quorum read, it has caught up.
    with suppress(EtcdError):
        session.client.get(key, quorum=True)
    past = session.client.call(call)
    return past._replace(reports_gaps=_reaches_back(session, raw(key), moment, past))


def _reaches_back(session: Session, key: bytes, moment: Moment, past: Past) -> bool:
    """Returns whether an old member's history has a change from before the moment.

    It drops the oldest changes first, so it then has all later ones.
    """
    if moment.revision is not None:
        if past.latest_revision is not None and moment.revision >= past.latest_revision:
            return True
        if past.keys and moment.revision >= _UNCHECKED_INDEXES:
            with suppress(ApiError):  # It rejects an index unless it has a change up to the next.
                session.client.call(history_query(key, api=2, then=moment.revision - 1))
                return True
    for scope in dict.fromkeys((key, b"/")):
        with suppress(EtcdError):  # The user may not be allowed to read the root.
            for oldest in recent_writes(session, V2, scope, MAX_WRITES)[-1:]:
                if moment.revision is None and oldest.at < moment.at:
                    return True
                if moment.revision is not None and oldest.revision <= moment.revision:
                    return True
    return False
