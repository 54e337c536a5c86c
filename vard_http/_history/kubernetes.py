"""Decodes the Kubernetes objects in a key's history, for the web UI.

Decoding runs in another thread, for one query at a time. That thread also does the slow imports.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from vard_http._api.http.service import Service
from vard_http._history.changes import VALUE_PREVIEW_BYTES, list_changes, state_before
from vard_http._history.old_values import ValuesWithheld
from vard_http._history.request import HistoryQuery, HistoryUnavailable
from vard_http._protobuf.kubernetes import describe, is_owned


async def list_object_changes(service: Service, query: HistoryQuery) -> dict[str, Any]:
    """Works like `list_changes`, and adds the `object` and its field `manager`, if any."""
    page = await list_changes(service, replace(query, whole=True))
    changes = page["changes"]
    values = [change.get("value") for change in changes]
    if is_owned(query.key, next(filter(None, values), b"")):
        earlier = await state_before(service, query, changes[-1]["revision"])
        await asyncio.to_thread(
            _annotate, changes, [*values[1:], earlier.value if earlier else None]
        )
    for change in changes:
        if "value" in change and not query.whole:
            change["value"] = change["value"][:VALUE_PREVIEW_BYTES]
    return page


def _annotate(changes: Sequence[dict[str, Any]], old_values: Sequence[bytes | None]) -> None:
    from vard_http._kubernetes.managers import changed_by

    for change, old in zip(changes, old_values, strict=True):
        if "value" in change:
            change["object"] = describe(change["value"])
            if old is not None or change["version"] == 1:
                change["manager"] = changed_by(old, change["value"])


async def render_revisions(service: Service, query: HistoryQuery) -> dict[str, Any]:
    """Returns the `texts` for `query.render`. Raises HistoryUnavailable."""
    values = []
    for revision in query.render:
        state = await state_before(service, query, revision + 1) if revision else None
        if revision and (state is None or state.revision != revision):
            raise HistoryUnavailable(f"This member does not have revision {revision} of the key")
        if state and state.is_withheld:
            raise ValuesWithheld
        values.append(state.value if state else None)
    return {"texts": await asyncio.to_thread(_render, query, values)}


def _render(query: HistoryQuery, values: Sequence[bytes | None]) -> Sequence[str]:
    from vard_http._kubernetes.display import render, render_pair

    if len(values) == 1:
        return [render(values[0] or b"", query.render[0], show_secrets=query.secrets)]
    return render_pair(values[0], values[1], show_secrets=query.secrets)
