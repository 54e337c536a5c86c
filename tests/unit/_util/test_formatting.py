"""The formatting of durations and sizes."""

import pytest

from vard_http._util import formatting


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (0.00021, "0.21ms"),
        (0.0034, "3.4ms"),
        (0.12, "120ms"),
        (0.9994, "999ms"),
        (0.9996, "1s"),
        (1.5, "1.5s"),
        (120.0, "120s"),
    ],
)
def test_seconds(value: float, expected: str) -> None:
    assert formatting.format_seconds(value) == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (None, "-"),
        (0, "0B"),
        (999, "999B"),
        (1536, "1.5K"),
        (24 << 20, "24M"),
        (1023 << 20, "0.999G"),
        (3 << 50, "3P"),
    ],
)
def test_sizes(value: float | None, expected: str) -> None:
    assert formatting.format_size(value) == expected
