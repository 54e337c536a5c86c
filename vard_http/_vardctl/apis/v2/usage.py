"""Measures what fills v2's tree: by the member's report, or else from a copy, as with etcd."""

from contextlib import suppress

from msgspec.structs import replace

from vard_http._monitoring.reports.messages import UsageQuery, V2UsageReport
from vard_http._monitoring.reports.usage_tree import Sizes, UsageTree
from vard_http._vardctl.apis.reports import ReportUnavailable, fetch_report
from vard_http._vardctl.apis.subtree import Source, read_subtree
from vard_http._vardctl.session import Session
from vard_http.client import Client
from vard_http.client._tree import path_of, text_of


def measure(session: Session, query: UsageQuery, source: Source) -> V2UsageReport:
    """Returns the usage below the directory `query.prefix`. Raises ClientError.

    `source` says how to copy it from etcd, or from a member of 0.14, which have no such report.
    """
    query = replace(query, prefix=path_of(text_of(query.prefix)))
    # If the directory is missing or forbidden, the copy fails with v2's own error.
    with suppress(ReportUnavailable):
        report = fetch_report(session, "v2-usage", query, V2UsageReport)
        if report.root.keys or report.restricted:
            return report
    return _measure_copy(session.client, query, source)


def _measure_copy(client: Client, query: UsageQuery, source: Source) -> V2UsageReport:
    subtree = read_subtree(client, query.prefix, source=source)
    sizes = {
        key: len(key) + len(entry.value)
        for key, entry in sorted(subtree.tree.items())
        if entry.value is not None
    }
    is_key = query.prefix in sizes
    prefix = query.prefix if is_key else query.prefix.rstrip(b"/") + b"/"
    usage = UsageTree(replace(query, prefix=prefix), is_key=is_key)
    usage.add(Sizes.of_files(list(sizes), list(sizes.values())))
    return V2UsageReport(subtree.index, bool(subtree.inexact_reason), usage.tree(), usage.largest)
