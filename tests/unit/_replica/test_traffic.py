"""The counts and latencies that members record for AppendEntries messages."""

import pytest

from vard_http._replica.metrics import Traffic
from vard_http.raft import NORMAL, AppendEntries, AppendEntriesReply, Entry

FOLLOWER = 7


def append(*indexes: int) -> AppendEntries:
    entries = tuple(Entry(index, 1, NORMAL, b"x") for index in indexes)
    return AppendEntries(1, 0, 0, entries, 0)


def accepted(index: int) -> AppendEntriesReply:
    return AppendEntriesReply(1, True, index)


def rejected(index: int) -> AppendEntriesReply:
    return AppendEntriesReply(1, False, index)


class Peers:
    """This fake transport reports every peer as connected `since` then, or unreachable."""

    def __init__(self, since: float | None = 0.0) -> None:
        self.since = since

    def active_since(self, _: int) -> float | None:
        return self.since


def test_append_latency_is_measured_in_milliseconds() -> None:
    traffic = Traffic(Peers().active_since)
    traffic.record_sent([(FOLLOWER, append(1))], 10.0)
    traffic.record_reply(FOLLOWER, accepted(1), 10.002)
    traffic.record_sent([(FOLLOWER, append(2))], 11.0)
    traffic.record_reply(FOLLOWER, accepted(2), 11.004)
    latency = traffic.latency(FOLLOWER)
    assert latency.current == pytest.approx(4)
    assert latency.average == pytest.approx(3)
    assert latency.standard_deviation == pytest.approx(1)
    assert latency.minimum == pytest.approx(2)
    assert latency.maximum == pytest.approx(4)
    assert (latency.success, latency.fail) == (2, 0)


def test_a_reply_covers_earlier_appends_but_not_later_ones() -> None:
    traffic = Traffic(Peers().active_since)
    for index in (1, 2, 3):
        traffic.record_sent([(FOLLOWER, append(index))], 1.0)
    traffic.record_reply(FOLLOWER, accepted(2), 1.5)
    assert traffic.latency(FOLLOWER).success == 2


def test_an_unreached_follower_has_zeros_and_a_huge_minimum() -> None:
    traffic = Traffic(Peers(since=None).active_since)
    latency = traffic.latency(FOLLOWER)
    assert (latency.current, latency.average, latency.standard_deviation) == (0, 0, 0)
    assert (latency.minimum, latency.maximum) == (2**63, 0)
    assert (latency.success, latency.fail) == (0, 0)


def test_appends_to_an_unreachable_follower_count_as_failed() -> None:
    traffic = Traffic(Peers(since=None).active_since)
    traffic.record_sent([(FOLLOWER, append(1)), (FOLLOWER, append(2))], 1.0)
    assert traffic.latency(FOLLOWER).fail == 2


def test_an_append_on_a_lost_connection_fails_and_is_not_timed() -> None:
    peers = Peers()
    traffic = Traffic(peers.active_since)
    traffic.record_sent([(FOLLOWER, append(1))], 1.0)
    peers.since = 60.0
    traffic.record_sent([(FOLLOWER, append(1))], 60.5)
    traffic.record_reply(FOLLOWER, accepted(1), 60.6)
    latency = traffic.latency(FOLLOWER)
    assert (latency.success, latency.fail) == (1, 1)
    assert latency.maximum == pytest.approx(100)


def test_a_rejection_discards_the_appends_in_flight() -> None:
    traffic = Traffic(Peers().active_since)
    traffic.record_sent([(FOLLOWER, append(5))], 1.0)
    traffic.record_reply(FOLLOWER, rejected(4), 1.1)
    traffic.record_reply(FOLLOWER, accepted(5), 9.0)
    latency = traffic.latency(FOLLOWER)
    assert (latency.success, latency.fail) == (0, 0)


def test_heartbeats_do_not_count() -> None:
    traffic = Traffic(Peers().active_since)
    assert traffic.record_sent([(FOLLOWER, append()), (FOLLOWER, append(1))], 1.0) == 1
    traffic.record_received(FOLLOWER, append(), 10, 1.0)
    traffic.record_received(FOLLOWER, append(1), 20, 1.0)
    assert (traffic.sent, traffic.received) == (1, 1)


def test_an_append_counts_the_bytes_received_since_the_previous_one() -> None:
    traffic = Traffic(Peers().active_since)
    traffic.record_received(FOLLOWER, append(1), 100, 1.0)
    traffic.record_received(FOLLOWER, append(2), 150, 2.0)
    assert traffic.received_rate.per_second(2.0) == (2.0, 150.0)


def test_removed_members_are_forgotten() -> None:
    traffic = Traffic(Peers().active_since)
    traffic.latency(FOLLOWER).record_success(1.0)
    traffic.retain_members([1, 2])
    assert traffic.latency(FOLLOWER).success == 0
