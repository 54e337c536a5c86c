"""The sampling of requests, the bounds of the tables, and the slow log."""

import pytest

from vard_http._api.common.accounting import slow, traffic
from vard_http._api.common.accounting.model import Client, Operation, Visibility
from vard_http._api.common.accounting.prefixes import prefix_of
from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.accounting.slow import Phases, SlowLog, Thresholds, Timeline
from vard_http._api.common.accounting.traffic import Group, Load, TrafficLog
from vard_http._monitoring.reports.messages import TrafficQuery
from vard_http._monitoring.reports.traffic import (
    MemberTraffic,
    local_traffic,
    merge_traffic,
)
from vard_http._replica.metrics import BusyPeriods

ALL = {"v2": Visibility("all"), "v3": Visibility("all")}


def put(user="u", key=b"/a/k", size=10):
    return Operation("v3", Client(user), "Put", key, b"", size, 0, "OK", False)


@pytest.mark.parametrize(
    ("key", "range_end", "prefix"),
    [
        (b"/registry/pods/default/web-0", b"", b"/registry/pods/default/"),
        (b"/registry/pods/", b"/registry/pods0", b"/registry/pods/"),
        (b"/registry/pods/default/web-0\0", b"/registry/pods0", b"/registry/pods/"),
        (b"\0", b"\0", b""),
        (b"a", b"z", b""),
        (b"/", b"0", b"/"),
        (b"user-17", b"", b"user-"),
        (b"/user-17", b"", b"/user-"),
        (b"session:af31", b"", b"session:"),
        (b"/" * 1000, b"", b"/" * 7),
        (b"k" * 1000, b"", b"k" * 128),
        (b"", b"", b""),
    ],
)
def test_a_request_is_counted_under_its_directory(key, range_end, prefix):
    assert prefix_of(key, range_end) == prefix


def test_sampling_keeps_the_total_exact_and_never_skips_a_large_request():
    accounting = Accounting()
    sampler = accounting.new_sampler()
    operations = [put("a"), put("b")] * 20_000
    operations[30_000] = put("large", size=1 << 20)
    samples = 0
    for operation in operations:
        sampler.countdown -= 1
        samples += not sampler.countdown
        accounting.count(sampler, operation)
    accounting.collect()
    seconds, rates = accounting.traffic.rates(1e12, 60, ALL)
    counts = {
        group.client.user: load.requests * seconds for group, load in rates["clients"].items()
    }
    assert samples < 1000
    assert sum(counts.values()) == pytest.approx(len(operations))
    assert counts["large"] == pytest.approx(1)
    assert min(counts["a"], counts["b"]) > len(operations) / 10, "alternating clients both count"


def test_busy_groups_survive_a_flood_of_distinct_clients_and_keys_in_bounded_memory():
    log = TrafficLog(0.0)
    busy = Group("v3", Client("busy"), "Put", b"/hot/")
    large = Group("v3", Client("large"), "Range", b"/big/")
    for number in range(9000):
        log.add(Group("v3", Client(f"u{number}"), "Put", b"/%d/" % number), Load(1, 10))
        if number % 100 == 0:
            log.add(busy, Load(1, 10))
        if number == 50:
            log.add(large, Load(1, 0, 10_000))
    _, rates = log.rates(10.0, 60, ALL)
    assert max(map(len, rates.values())) <= traffic.MAX_OPEN_GROUPS
    log.advance(10.0)
    _, rates = log.rates(10.0, 60, ALL)
    assert max(map(len, rates.values())) <= 2 * traffic.GROUPS_PER_INTERVAL
    assert rates["activity"][busy].requests == pytest.approx(9)
    assert rates["prefixes"][Group("v3", prefix=b"/big/")].sent == pytest.approx(1000)
    assert rates["totals"][Group("v3")].requests == pytest.approx(909.1)


def test_a_window_covers_only_its_intervals():
    log = TrafficLog(0.0)
    log.add(Group("v3", Client(), "Put"), Load(700))
    for now in range(10, 80, 10):
        log.advance(now)
    assert log.rates(70, 60, ALL) == (60, {})
    assert log.rates(70, 600, ALL)[1]["totals"][Group("v3")].requests == pytest.approx(10)


def test_a_report_shows_the_level_of_a_prefix_that_explains_the_load():
    accounting = Accounting()
    for number in range(100):
        for prefix in (b"/wide/%d/" % number, b"/deep/er/still/"):
            accounting.traffic.add(Group("v3", Client(), "Put", prefix), Load(1, 10))
    part = local_traffic(accounting, ALL, 60)
    rows = merge_traffic([part, part, MemberTraffic(0, {})], TrafficQuery())
    for table in ("prefixes", "activity"):
        assert {row.prefix for row in rows[table]} == {b"/wide/", b"/deep/er/still/"}


def slow_log():
    writing = BusyPeriods()
    applying = BusyPeriods()
    log = SlowLog("m", Thresholds(0.1, 0.3), writing.seconds_between, applying.seconds_between)
    return log, writing, applying


def test_the_wait_for_a_write_is_divided_by_what_the_member_did_meanwhile():
    log, writing, applying = slow_log()
    writing.add(0, 3)
    applying.add(5, 6)
    writing.busy_since = 8
    log.examine(put(), Timeline(1, 2, 10, 12, 20, 3))
    assert log.requests[0].phases == Phases(queue=1, consensus=4, disk=3, read=6, send=5)


def test_waiting_for_consensus_does_not_count_toward_the_apply_threshold():
    log, _, _ = slow_log()
    log.examine(put(), Timeline(0, 0, 0.2, 0.2, 0.2))
    assert not log.requests
    log.examine(put(), Timeline(0, 0, 0, 0.2, 0.2))
    assert len(log.requests) == 1


def test_the_last_500_slow_requests_are_kept(monkeypatch):
    monkeypatch.setattr(slow.log, "warning", lambda *_, **__: None)
    log, _, _ = slow_log()
    for seconds in range(1, 601):
        log.tick()
        log.examine(put(), Timeline(0, 0, seconds, seconds, seconds))
    assert [request.seconds for request in log.requests] == list(range(101, 601))


def test_a_flood_of_slow_requests_is_limited_in_the_list_and_in_the_log(monkeypatch):
    lines = []
    monkeypatch.setattr(slow.log, "warning", lambda _, **fields: lines.append(fields))
    log, _, _ = slow_log()
    for seconds in [1] * 1000 + [5]:
        if seconds > log.min_seconds:
            log.examine(put(), Timeline(0, 0, seconds, seconds, seconds))
    assert (len(log.requests), log.requests[-1].seconds) == (slow.EXAMINED_PER_SECOND + 1, 5)
    assert len(lines) == slow.MAX_LOG_BURST_LINES
    log.tick()
    log.examine(put(), Timeline(0, 0, 1, 1, 1))
    assert lines[-1]["not_logged"] == slow.EXAMINED_PER_SECOND + 1 - slow.MAX_LOG_BURST_LINES
