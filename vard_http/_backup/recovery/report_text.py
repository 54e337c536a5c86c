"""Renders the reports of `vard-http inspect` for people."""

from collections.abc import Iterator

from vard_http._backup.alarms import describe_alarm
from vard_http._backup.recovery.inspection import Range, Report
from vard_http._util.formatting import pluralize


def render_report(report: Report) -> str:
    return "\n".join(f"{label:<12}{value}" for label, value in _rows(report) if value is not None)


def _rows(report: Report) -> Iterator[tuple[str, object]]:
    yield "kind", report.kind + (", encrypted" if report.encrypted else "")
    yield "cluster", report.cluster
    yield "history", report.incarnation
    yield "timeline", report.timeline
    yield "time", report.time
    yield "revision", report.revision
    yield "keys", report.keys
    yield "leases", report.leases
    if report.v2_index:
        yield "v2 index", report.v2_index
        yield "v2 keys", report.v2_keys
    yield "size", f"{report.size} bytes in {pluralize(report.files, 'file', 'files')}"
    for span in report.restorable:
        yield "restorable", _render_range(span)
    for alarm in report.alarms or ():
        yield "alarm", describe_alarm(alarm)
    if report.verified:
        yield "verified", "yes"
    elif report.problems:
        yield "verified", "no"
    else:
        yield "verified", "only names and age headers; give --identity FILE to verify the content"


def _render_range(span: Range) -> str:
    first = f"revision {span.from_revision} at {span.from_time}"
    last = f"revision {span.to_revision} at {span.to_time}"
    return first if first == last else f"{first} to {last}"
