"""The formatting of numbers."""

import pytest

from loadtest.stats import number


@pytest.mark.parametrize(
    ("value", "text"),
    [(None, "-"), (0.12345, "0.123"), (99.94, "99.9"), (123.4, "123"), (1234567.0, "1,234,567")],
)
def test_numbers_have_three_digits_or_their_whole_integer_part(
    value: float | None, text: str
) -> None:
    assert number(value) == text
