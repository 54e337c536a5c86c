"""These tests cover the tables, files and charts that are generated from benchmark results."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest

from loadtest import report
from loadtest.case import Row
from loadtest.report import BEGIN, END, MarkersMissing, between_markers, markdown
from loadtest.results import Missing, Results, summarise
from tests.unit.loadtest.builders import cells, results


def line(text: str, title: str) -> list[str]:
    """Returns the cells of the table line that starts with `title`."""
    (found,) = [each for each in text.splitlines() if each.startswith(f"| {title} |")]
    return [cell.strip() for cell in found.strip("|").split("|")]


def test_a_row_shows_medians_extremes_and_the_ratio() -> None:
    text = markdown(
        results(
            cells("put-64", "vard", 20000, 30000, 10000),
            cells("put-64", "etcd", 9000, 10000, 11000),
        )
    )

    assert line(text, "PUT, 64 connections")[1:6] == [
        "requests/s",
        "20,000 (10,000 to 30,000)",
        "10,000 (9,000 to 11,000)",
        "2.00",
        "yes (≥ 2 x)",
    ]


@pytest.mark.parametrize(
    ("row", "ours", "theirs", "wanted"),
    [
        ("put-1", 10.0, 9.0, "yes"),
        ("put-1", 9.0, 10.0, "**no**"),
        ("get-64", 15.0, 10.0, "**no** (≥ 1.6 x)"),
        ("watchers-time", 7.0, 10.0, "yes (≤ 0.8 x)"),
        ("idle-cpu", 9.0, 10.0, "yes"),
        ("idle-cpu", 10.0, 9.0, "**no**"),
        ("million-pause", 49.0, 10.0, "yes (≤ 50)"),
        ("million-pause", 51.0, 99.0, "**no** (≤ 50)"),
    ],
)
def test_a_target_follows_the_direction_and_the_limit_of_its_row(
    row: str, ours: float, theirs: float, wanted: str
) -> None:
    text = markdown(results(cells(row, "vard", ours), cells(row, "etcd", theirs)))

    (found,) = [each for each in text.splitlines() if wanted in each and each.startswith("| ")]
    assert f"| {wanted} |" in found
    assert ("Targets missed" in text) == wanted.startswith("**no**")


def test_auth_on_is_also_compared_with_auth_off() -> None:
    text = markdown(
        results(
            cells("put-16", "vard", 400.0),
            cells("put-auth-16", "vard", 300.0),
            cells("put-auth-16", "etcd", 3.0),
        )
    )

    own = line(text, "PUT, 16 connections, our own: auth on / off")
    assert own[2:6] == ["300", "400", "0.75", ""]


def test_a_partial_run_shows_why_results_are_missing() -> None:
    interrupted = results(cells("put-1", "vard", 1234.0))
    interrupted.missing = [Missing("put-1", "etcd", 1, "its log ends:\nno space left on device")]

    text = markdown(interrupted)

    assert line(text, "PUT, 1 connection")[2:6] == ["1,234", "", "", ""]
    assert "Not measured: put-1, etcd, round 1: no space left on device" in text


def test_sweeps_have_a_separate_table() -> None:
    text = markdown(results(cells("put-by-members-5", "vard", 1.0)))

    assert "### The v2 API" not in text
    assert line(text.partition("### Along one axis")[2], "PUT, members: 5")[2] == "1"


def test_errors_are_shown_beside_the_value() -> None:
    row = cells("put-64", "vard", 1.0)
    row[0].errors = 3

    assert line(markdown(results(row)), "PUT, 64 connections")[2] == "1, 3 errors"


def test_a_row_without_the_other_side_is_neither_good_nor_bad() -> None:
    ours = summarise(cells("put-64", "vard", 1.0))

    assert report.meets_target(Row("put-64", "PUT"), ours, None) is None


def test_the_report_is_regenerated_from_the_json(tmp_path: Path) -> None:
    results(cells("put-64", "vard", 1.5, 2.5)).save(tmp_path / "results.json")
    page = tmp_path / "page.md"
    page.write_text(f"before\n{BEGIN}\nold\n{END}\nafter\n")

    assert report.main(["--out", str(tmp_path), "--page", str(page)]) == 0

    assert Results.load(tmp_path / "results.json").cells[1].value == 2.5
    lines = list(csv.DictReader((tmp_path / "results.csv").read_text().splitlines()))
    assert [(each["row"], each["round"], each["value"]) for each in lines] == [
        ("put-64", "1", "1.5"),
        ("put-64", "2", "2.5"),
    ]
    assert "PUT, 64 connections" in (tmp_path / "report.md").read_text()
    assert page.read_text().startswith("before\n")
    assert page.read_text().endswith("after\n")
    assert "PUT, 64 connections" in page.read_text()
    assert "old" not in page.read_text()


def test_many_requests_do_not_make_up_for_a_long_tail() -> None:
    ours = cells("put-256", "vard", 3.0)
    theirs = cells("put-256", "etcd", 1.0)
    ours[0].p99_ms = theirs[0].p99_ms = 10.0

    assert line(markdown(results(ours, theirs)), "PUT, 256 connections")[5].startswith("**no**")


def test_a_second_etcd_has_a_separate_table() -> None:
    row = "v3-put-64-h2load"
    measured = results(cells(row, "vard", 6.0), cells(row, "etcd", 3.0), cells(row, "other", 2.0))
    measured.machine["other etcd"] = "etcd Version: 3.5.1"

    tables = markdown(measured).split("### The v3 API beside etcd 3.5.1")

    assert [line(table, "v3 Put, 64 in flight, h2load")[4] for table in tables] == ["2.00", "3.00"]


def test_the_markdown_page_needs_both_markers() -> None:
    with pytest.raises(MarkersMissing):
        between_markers(f"only {BEGIN}", "text")


def test_charts_are_drawn_from_the_same_results(tmp_path: Path) -> None:
    pytest.importorskip("matplotlib")
    rows = ("put-64", "put-by-connections-1", "get-by-connections-1")
    measured = results(*(cells(row, side, 5.0) for row in rows for side in ("vard", "etcd")))
    for cell in measured.cells:
        cell.p50_ms = cell.p99_ms = 1.0

    page = tmp_path / "page.md"
    page.write_text(f"{BEGIN}\n{END}\n")
    out = tmp_path / "charts"
    out.mkdir()

    report.write(measured, out, page)

    assert "](charts/ratios.svg)" in page.read_text()
    assert "](by-connections.svg)" in (out / "report.md").read_text()
    drawn = {path.name for path in out.iterdir()} - {"results.json", "results.csv"}
    assert drawn == {
        "report.md",
        "ratios.svg",
        "by-connections.svg",
    }


def test_a_target_that_is_missed_beside_the_other_etcd_is_listed() -> None:
    sides = {"vard": 9.0, "etcd": 10.0, "other": 8.0}
    text = markdown(results(*(cells("idle-cpu", side, value) for side, value in sides.items())))
    (listed,) = [line for line in text.splitlines() if line.startswith("Targets missed")]
    assert listed.count("(beside ") == 1
