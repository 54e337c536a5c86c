"""Decides which old values a user other than root may see.

With authentication, only root sees a value that etcd's own API would no longer give. Otherwise a
deleted secret would reach every user who is later allowed to read its key.
"""

from collections.abc import Callable, Iterable
from typing import Final

from vard_http._api.common.request import Request
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import v3_caller
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._history.request import HistoryQuery, HistoryUnavailable
from vard_http._statemachine.key_history import V2
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, revision_of, start_of
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import Store

type IsShown = Callable[[bytes, int], bool]
"""Returns whether the value that a key had at a revision, and has no longer, may be shown."""

_ONLY_ROOT: Final = (
    "With authentication, only root may see a value that has been compacted, or that v2's last 1000"
    " events do not have"
)


class ValuesWithheld(HistoryUnavailable):
    """Reports that a response would have values that only root may see."""

    def __init__(self) -> None:
        super().__init__(_ONLY_ROOT)


async def is_restricted(service: Service, request: Request, api: int) -> bool:
    """Returns whether a client that may read keys of `api` is not its root. Raises StoreError."""
    if api == V2:
        authorizer = service.v2_api.authorizer
        return authorizer.is_required and not await authorizer.is_root(request.credentials)
    protection = service.replica.protection
    if not protection.v3_accounts.enabled:
        return False
    name = await v3_caller(service.v2_api, request, protection.v3_accounts)
    return not protection.is_v3_root(Identity(v3_user=name))


def shown_values(service: Service, query: HistoryQuery) -> IsShown:
    if not query.is_restricted:
        return lambda _key, _revision: True
    if query.api == V2:
        return _values_in_events(service.v2_api.store)
    return _uncompacted_values(service.replica.mvcc.revisions)


def require_shown(
    service: Service, query: HistoryQuery, states: Iterable[tuple[bytes, int]]
) -> None:
    """Raises ValuesWithheld unless the value of each key at its revision may be shown."""
    if query.is_restricted:
        is_shown = shown_values(service, query)
        if not all(is_shown(key, revision) for key, revision in states):
            raise ValuesWithheld


def _values_in_events(store: Store) -> IsShown:
    """Admits what a watch can still get, as the new or the previous value of an event."""
    known_from: dict[bytes, int] = {}
    for event in store.history.since(0):
        if not event.refresh:  # No watch gets that.
            known_from.setdefault(event.path, event.prev.modified if event.prev else event.index)
    return lambda key, index: index >= known_from.get(KEYS_PREFIX + key, index + 1)


def _uncompacted_values(revisions: Revisions) -> IsShown:
    def is_shown(key: bytes, revision: int) -> bool:
        if revision >= revisions.compacted:
            return True
        item = revisions.get(key)
        if item is None:
            return False
        kept = item.before(start_of(revisions.compacted + 1))
        return not is_deletion(kept) and revision_of(kept) <= revision

    return is_shown
