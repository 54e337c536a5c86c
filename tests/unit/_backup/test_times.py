"""The times that `--to-time` and vardctl's `@` take."""

import time
from datetime import datetime

import pytest

from vard_http._backup.locations.times import format_time, parse_time


@pytest.fixture(autouse=True)
def central_european_time():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_all_spellings_of_a_moment_agree():
    zones = {"": 9, "Z": 8, "z": 8, " UTC": 8, " gmt": 8, "+01:00": 9, " +0100 CET": 9, "-03": 5}
    for date in ("2026-03-01T", "2026-03-01 ", " 2026-03-01t", "20260301T"):
        for clock in ("{}:30", "0{}:30", "0{}:30:00", "0{}:30:00.000000000", "0{}3000"):
            for zone, hour in zones.items():
                text = date + clock.format(hour) + zone
                assert format_time(parse_time(text)) == "2026-03-01T08:30:00.000000Z", text


@pytest.mark.parametrize(
    "clock", ["14.30", "14,30", "14:30.15", "14-10", "2:30 pm", "14:30 CST", "14:30 UTC+2", "25:00"]
)
def test_a_doubtful_time_is_rejected(clock):
    for text in (clock, f"2026-03-01 {clock}"):
        with pytest.raises(ValueError, match="is not a time"):
            parse_time(text)


@pytest.mark.parametrize(
    "text", ["", "UTC", "10", "1430", "1772353800", "01/03/2026", "0001-01-01"]
)
def test_other_text_is_rejected(text):
    with pytest.raises(ValueError, match="is not a time"):
        parse_time(text)


@pytest.mark.parametrize("text", ["2026-10-25 02:30", "2026-03-29 02:30"])
def test_a_change_of_daylight_saving_time_needs_an_offset(text):
    with pytest.raises(ValueError, match="daylight saving") as raised:
        parse_time(text)
    first, _, second = str(raised.value).split()[-3:]
    assert abs(parse_time(first) - parse_time(second)) == 3600 * 10**9


@pytest.mark.parametrize("text", ["10m", "10m ago", "-10m", "600s"])
def test_an_age_counts_from_now(text):
    assert time.time_ns() - 1000 <= parse_time(text) + 600 * 10**9 <= time.time_ns()


def test_a_time_without_a_date_is_of_today():
    before = datetime.now().date()
    assert parse_time("0:00") in (parse_time(f"{before}"), parse_time(f"{datetime.now().date()}"))
