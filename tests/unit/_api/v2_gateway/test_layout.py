"""How lease IDs and directory keys are encoded in the v3 store."""

from datetime import UTC, datetime

import pytest

from vard_http._api.v2_gateway.layout import decode_directory, lease_expiry, lease_id
from vard_http._api.v2_gateway.planning import PlanningStore
from vard_http._statemachine.v2 import StoreError
from vard_http.client.v3.messages import KeyValue

MILLISECOND = 1_000_000  # in nanoseconds
YEAR = 365 * 24 * 3600 * 1000 * MILLISECOND


@pytest.mark.parametrize("expires", [-YEAR, 60 * YEAR, 1000 * YEAR], ids=["past", "2029", "late"])
def test_many_lease_ids_encode_nearly_the_same_expiry(expires: int) -> None:
    ids = {lease_id(expires, number) for number in range(7, 7 + 33 * 200, 33)}
    assert len(ids) == 200
    ends = [lease_expiry(lease) for lease in ids]
    assert max(ends) - min(ends) < 210 * MILLISECOND


@pytest.mark.parametrize("year", [2026, 2030, 2038])
def test_lease_ids_generated_by_etcd_encode_no_expiry(year: int) -> None:
    """etcd's IDs have 15 bits of the member ID, 40 bits of the time in ms, and an 8-bit counter."""
    now = int(datetime(year, 12, 24, tzinfo=UTC).timestamp() * 1000) % (1 << 40)
    assert not any(lease_expiry((member << 40 | now) << 8) for member in range(1 << 15))


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"", (7, 0)),
        (b"5", (5, 0)),
        (b"0 1800000000000000000", (7, 1_800_000_000_000_000_000)),
        (b"5 99999999999999999999", (7, 0)),
        (b"5 6 7", (7, 0)),
        (b"-5", (7, 0)),
    ],
)
def test_a_malformed_directory_value_is_ignored(value: bytes, expected: tuple[int, int]) -> None:
    """A v3 client can write any value to a directory's key."""
    assert decode_directory(KeyValue(b"/a/", value, 0, 8, 7)) == expected


def test_a_key_with_too_many_long_names_is_rejected() -> None:
    path = b"/1" + (b"/" + b"x" * 900) * 1000
    with pytest.raises(StoreError, match="too many long names"):
        PlanningStore(b"/legacy").set(path, b"v", now=0)
