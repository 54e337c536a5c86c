"""What keys, values and ids of leases say, whoever has written them."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from vard_http.client.v3.messages import KeyValue
from vard_http.v2.on_v3.layout import decode_directory, lease_expiry, lease_id
from vard_http.v2.on_v3.planning import PlanningStore
from vard_http.v2.store import StoreError

MILLISECOND = 1_000_000
YEAR = 365 * 24 * 3600 * 1000 * MILLISECOND


@pytest.mark.parametrize("expires", [-YEAR, 60 * YEAR, 1000 * YEAR], ids=["past", "2029", "late"])
def test_there_are_many_for_one_moment_that_tell_nearly_the_same(expires: int) -> None:
    ids = {lease_id(expires, number) for number in range(7, 7 + 33 * 200, 33)}
    assert len(ids) == 200
    ends = [lease_expiry(one) for one in ids]
    assert max(ends) - min(ends) < 210 * MILLISECOND


@pytest.mark.parametrize("year", [2026, 2030, 2038])
def test_those_of_clients_of_v3_are_no_ttls(year: int) -> None:
    """etcd makes ids of 15 bits of a member's, 40 of the time in ms, and 8 that count."""
    now = int(datetime(year, 12, 24, tzinfo=UTC).timestamp() * 1000) % (1 << 40)
    assert not any(lease_expiry((member << 40 | now) << 8) for member in range(1 << 15))


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"", (7, 0)),
        (b"5", (5, 0)),
        (b"0 1800000000000000000", (7, 1_800_000_000_000_000_000)),
        (b"5 99999999999999999999", (7, 0)),
        (b"5 6 7", (7, 0)),
        (b"-5", (7, 0)),
    ],
)
def test_a_directory_shows_no_more_than_a_time(value: bytes, shown: tuple[int, int]) -> None:
    """Clients of v3 can write anything there."""
    assert decode_directory(KeyValue(b"/a/", value, 0, 8, 7)) == shown


def test_many_long_names_are_refused_before_their_directories_are_written_out() -> None:
    path = b"/1" + (b"/" + b"x" * 900) * 1000
    with pytest.raises(StoreError, match="too many long names"):
        PlanningStore(b"/legacy").set(path, b"v", now=0)
