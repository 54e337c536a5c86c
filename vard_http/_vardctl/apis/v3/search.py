"""Lets the server search v3's keys and name their objects, which saves transfers."""

from collections.abc import Iterable, Iterator
from itertools import batched
from typing import Final

from vard_http._monitoring.reports.messages import (
    MAX_ROWS,
    MAX_SEARCH_CHARACTERS,
    DescribeQuery,
    DescribeReport,
    SearchQuery,
    SearchReport,
)
from vard_http._vardctl.apis.reports import ReportUnavailable, fetch_report
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot
from vard_http._vardctl.session import Session
from vard_http.client import v3

_MAX_KEYS_PER_MATCH: Final = 10
"""If matches are denser than this, reading their whole range is faster than reading each one."""

_DESCRIBE_BATCH_KEYS: Final = 200


def candidates(session: Session, prefix: bytes, text: str) -> Iterator[v3.KeyValue]:
    """Yields the keys below `prefix` whose name or value contains `text`, and maybe others."""
    query = SearchQuery(text, prefix, values=True, limit=MAX_ROWS)
    page = _first_page(session, query)
    if page is None:
        yield from Snapshot(session.v3).keys(KeyRange.of_prefix(prefix))
        return
    while True:
        keys = [match.key for match in page.matches]
        if keys and not page.partial and page.scanned <= _MAX_KEYS_PER_MATCH * len(keys):
            # Appending a zero byte gives the next key in byte order.
            yield from Snapshot(session.v3).keys(KeyRange(keys[0], keys[-1] + b"\0"))
        else:
            yield from filter(None, map(session.v3.get, keys))
        if page.after is None:
            return
        query.after = page.after
        page = fetch_report(session, "search", query, SearchReport)


def _first_page(session: Session, query: SearchQuery) -> SearchReport | None:
    """Returns the first page of the server's search.

    Returns None if the server cannot do this search, so that all keys have to be read.
    """
    # Bytes that are not UTF-8 are surrogates here, which are not printable.
    if not (query.text.isprintable() and 0 < len(query.text) <= MAX_SEARCH_CHARACTERS):
        return None
    try:
        return fetch_report(session, "search", query, SearchReport)
    except ReportUnavailable:
        return None


def summaries(session: Session, keys: Iterable[bytes]) -> Iterator[tuple[bytes, str]]:
    """Yields each key with a summary of its Kubernetes object, which is empty if it has none."""
    for batch in batched(keys, _DESCRIBE_BATCH_KEYS, strict=False):
        report = fetch_report(session, "describe", DescribeQuery(list(batch)), DescribeReport)
        for key, stored in zip(batch, report.objects, strict=True):
            yield key, "" if stored is None else stored.summary
