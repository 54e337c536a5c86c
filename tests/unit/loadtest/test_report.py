"""The tables and the chart of a comparison."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from loadtest import page, report
from loadtest.results import Failure, Measurement, Results, Run


def measured(row, server, *values, **fields):
    return [
        Measurement(row=row, server=server, round=round, value=value, **fields)
        for round, value in enumerate(values, 1)
    ]


def results_of(*groups):
    return Results(measurements=[each for group in groups for each in group])


def table_line(results, row):
    """Returns the first line of this row, by column name."""
    lines = report.markdown(results).splitlines()
    header, line = (
        next(each for each in lines if each.startswith(start)).strip("| ").split(" | ")
        for start in ("| row ", f"| `{row}` ")
    )
    return dict(zip(header, line, strict=False))


def test_a_line_has_medians_with_their_range_and_the_ratios_of_the_pairs():
    results = results_of(
        measured("k8s", "vard_http", 30, 10, 11, p99_ms=8),
        measured("k8s", "etcd", 10, 20, 5, p99_ms=4),
    )

    line = table_line(results, "k8s")

    assert (line["vard_http"], line["etcd"]) == ("11 (10 to 30)", "10 (5 to 20)")
    assert line["ratio"] == "2.20 (0.50 to 3.00), no clear difference"
    assert (line["p99 ms"], line["p99 ratio"]) == ("8 / **4**", "2.00 (2.00 to 2.00)")


@given(st.lists(st.tuples(st.floats(0.01, 1e6), st.floats(0.01, 1e6)), min_size=1, max_size=5))
def test_both_tables_and_the_chart_show_the_same_comparison(pairs):
    ours, theirs = zip(*pairs, strict=True)
    results = results_of(measured("k8s", "vard_http", *ours), measured("k8s", "etcd", *theirs))

    line = table_line(results, "k8s")

    assert f"| {line['vard_http']} | {line['etcd']} | {line['ratio']} |" in report.summary(results)
    style = re.search(r'<rect class="(better|worse|unclear)"', report.draw_chart(results))[1]
    assert ("**" in line["vard_http"]) == (style == "better")
    assert ("**" in line["etcd"]) == (style == "worse")


@pytest.mark.parametrize(
    ("row", "ours", "cells"),
    [
        ("k8s", 1, ("1", "**2**", "0.50")),
        ("k8s", 4, ("**4**", "2", "2.00")),
        ("memory", 1, ("**1**", "2", "0.50")),
        ("memory", 4, ("4", "**2**", "2.00")),
    ],
)
def test_the_better_figure_is_bold(row, ours, cells):
    results = results_of(measured(row, "vard_http", ours), measured(row, "etcd", 2))

    line = table_line(results, row)

    assert (line["vard_http"], line["etcd"], line["ratio"]) == cells


def test_a_row_with_a_baseline_is_compared_with_that_row_of_etcd():
    results = results_of(
        measured("k8s-backup", "vard_http", 5), measured("k8s-no-backup", "etcd", 10)
    )

    assert table_line(results, "k8s-backup")["ratio"] == "0.50"


def test_each_reference_has_a_table_and_the_chart_uses_the_newest():
    results = results_of(
        *(
            measured("k8s", s, 1)
            for s in ("etcd 3.5.1", "etcd 3.7.1", "vard_http", "vard_http 0.9.0")
        )
    )

    assert re.findall(r"compared with (.*)", report.markdown(results)) == [
        "etcd 3.7.1",
        "etcd 3.5.1",
        "vard_http 0.9.0",
    ]
    assert "compared with etcd 3.7.1" in report.draw_chart(results)


@pytest.mark.parametrize(
    ("row", "style", "factor"),
    [("k8s", "better", "2.00"), ("memory", "worse", "0.50"), ("compact", "worse", "0.25")],
)
def test_the_chart_shows_how_much_better_the_main_result_of_a_row_is(row, style, factor):
    results = results_of(
        measured(row, "vard_http", 2, p99_ms=4), measured(row, "etcd", 1, p99_ms=1)
    )

    chart = report.draw_chart(results)

    assert f'<rect class="{style}"' in chart
    assert f">{factor}</text>" in chart


def two_disks():
    """Has `k8s` on both disks, and `txn` only on the fast disk."""
    return results_of(
        measured("k8s", "vard_http", 6, sync_ms=2),
        measured("k8s", "etcd", 3, sync_ms=2),
        *(measured(row, "vard_http", 10) for row in ("k8s", "txn")),
        *(measured(row, "etcd", 40) for row in ("k8s", "txn")),
    )


def test_the_fast_disk_is_a_second_column():
    line = table_line(two_disks(), "k8s")

    assert (line["vard_http"], line["etcd"], line["ratio"]) == ("**6**", "3", "2.00")
    assert (line["fast disk"], line["fast disk: ratio"]) == ("10 / **40**", "0.25")


def test_a_row_from_the_fast_disk_stays_out_of_the_main_table_and_the_chart():
    names = re.findall(r"## The v3 API (.*),|\| `(\w+)`", report.markdown(two_disks()))
    chart = report.draw_chart(two_disks())

    assert ["".join(each) for each in names] == [
        "with syncs of 2 ms",
        "k8s",
        "on the fast disk",
        "txn",
    ]
    assert "with syncs of 2 ms" in chart
    assert "Kubernetes mix, 64 clients<" in chart
    assert re.findall(r">(\d\.\d\d)</text>", chart) == ["2.00"]


def test_a_slow_disk_has_both_latencies_and_the_share_of_failures():
    fields = {"sync_ms": 200, "get_p90_ms": 8, "failed_percent": 0}
    results = results_of(
        measured("slow-v3-leader", "vard_http", 12, **fields),
        measured("slow-v3-leader", "etcd", 24, sync_ms=200, get_p90_ms=2, failed_percent=5),
    )

    cells = list(table_line(results, "slow-v3-leader").values())

    assert cells[2:] == ["**12** / 24", "0.50", "8 / **2**", "4.00", "**0** / 5"]


def test_the_reason_for_a_failure_stays_one_line_of_code():
    results = Results(failures=[Failure(row="k8s", server="etcd", round=2, reason="`a`\n\x1b<b>|")])

    assert "| etcd | 1 round not measured: `'a' <b>/` |" in report.markdown(results)


def test_the_problems_of_all_rounds_share_one_line():
    results = results_of(measured("k8s", "etcd", 1, 1, 1, errors=2, first_error="late"))

    assert report.markdown(results).endswith("| etcd | errors: 6, first error: `late` |")


def test_the_summary_has_five_columns_and_only_the_main_disk():
    legend, table, note = report.summary(two_disks()).split("\n\n")
    header, _rule, line = table.splitlines()

    assert "median of the pairs' ratios" in legend
    assert header == "| workload | unit | vard_http | etcd | ratio |"
    assert line.endswith("(`k8s`) | ops/s | **6** | 3 | 2.00 |")
    assert note == "The rows of `v3` were measured with syncs of 2 ms, beside etcd."


def test_the_summary_does_not_show_an_earlier_release_as_etcd():
    results = results_of(measured("k8s", "vard_http", 1), measured("k8s", "vard_http 0.9.0", 2))

    assert "\n| workload | unit | vard_http |\n" in report.summary(results)


def test_the_summary_is_empty_without_any_of_its_rows():
    assert report.summary(results_of(measured("put-8k", "vard_http", 1))) == ""


def test_the_setup_names_each_measured_version_and_machine_once():
    results = results_of(*(measured("k8s", "vard_http", 1, run=run) for run in range(3)))
    for number, (version, cpu) in enumerate([("1", "a"), ("1", "a"), ("2", "b"), ("3", "c")]):
        machine = {"CPU": cpu, "Disk": f"{number} ms"}
        results.runs.append(
            Run(number=number, started="", version=version, flags="", machine=machine)
        )

    setup = report.describe_setup(results)

    assert "vard_http 1 and 2, " in setup
    assert re.findall(r"(?m)^- (.*)", setup) == ["CPU: a; Disk: 1 ms", "CPU: b; Disk: 2 ms"]


def test_results_replace_only_the_text_between_the_markers(tmp_path):
    path = tmp_path / "page.md"
    path.write_text(f"before\n{page.BEGIN}\nold\n{page.END}\nafter\n")

    page.insert(path, "new")

    assert path.read_text() == f"before\n{page.BEGIN}\n\nnew\n\n{page.END}\nafter\n"
