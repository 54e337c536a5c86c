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


def test_a_line_has_medians_with_their_range_and_the_ratio_of_those_medians():
    results = results_of(
        measured("k8s", "vard_http", 30, 10, 11, p99_ms=8),
        measured("k8s", "etcd", 10, 20, 5, p99_ms=4),
    )

    line = table_line(results, "k8s")

    assert (line["vard_http"], line["etcd"]) == ("11 (10 to 30)", "10 (5 to 20)")
    assert (line["ratio"], line["p99 ms"], line["p99 ratio"]) == (
        "1.10, no clear difference",
        "8 / 4",
        "**2.00**",
    )


@given(*[st.lists(st.floats(0.01, 1e6), min_size=2, max_size=5)] * 2)
def test_a_reader_can_check_each_ratio_from_the_figures_beside_it(ours, theirs):
    results = results_of(measured("k8s", "vard_http", *ours), measured("k8s", "etcd", *theirs))

    line = table_line(results, "k8s")

    dividend, divisor = (
        float(line[each].split()[0].replace(",", "")) for each in ("vard_http", "etcd")
    )
    assert re.search(r"[\d.]+", line["ratio"])[0] == f"{dividend / divisor:.2f}"
    is_clear = max(ours) < min(theirs) or max(theirs) < min(ours)
    assert ("no clear difference" not in line["ratio"]) == is_clear
    assert is_clear or "**" not in line["ratio"]
    assert ('<rect class="unclear"' not in report.draw_chart(results)) == is_clear


@pytest.mark.parametrize(
    ("row", "ours", "ratio"),
    [("k8s", 1, "**0.50**"), ("k8s", 4, "2.00"), ("memory", 1, "0.50"), ("memory", 4, "**2.00**")],
)
def test_a_ratio_is_bold_where_etcd_is_better(row, ours, ratio):
    results = results_of(measured(row, "vard_http", ours), measured(row, "etcd", 2))

    assert table_line(results, row)["ratio"] == ratio


def test_a_row_with_a_baseline_is_compared_with_that_row_of_etcd():
    results = results_of(
        measured("locust-aiohttp", "vard_http", 5), measured("locust-mix", "etcd", 10)
    )

    assert table_line(results, "locust-aiohttp")["ratio"] == "0.50"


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

    assert (line["vard_http"], line["etcd"], line["ratio"]) == ("6", "3", "2.00")
    assert (line["fast disk"], line["fast disk: ratio"]) == ("10 / 40", "**0.25**")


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
    results = results_of(measured("slow-v3-leader", "vard_http", 12, **fields))

    assert list(table_line(results, "slow-v3-leader").values())[2:] == ["vard_http", "12", "8", "0"]


def test_the_reason_for_a_failure_stays_one_line_of_code():
    results = Results(failures=[Failure(row="k8s", server="etcd", round=2, reason="`a`\n<b>|")])

    assert "| etcd | 1 round not measured: `'a' <b>/` |" in report.markdown(results)


def test_the_problems_of_all_rounds_share_one_line():
    results = results_of(measured("k8s", "etcd", 1, 1, 1, errors=2, first_error="late"))

    assert report.markdown(results).endswith("| etcd | errors: 6, first error: `late` |")


def test_the_summary_has_five_columns_and_only_the_main_disk():
    header, _rule, line, _blank, note = report.summary(two_disks()).splitlines()

    assert header == "| workload | unit | vard_http | etcd | ratio |"
    assert line.endswith("(`k8s`) | ops/s | 6 | 3 | 2.00 |")
    assert note == "The v3 rows were measured with syncs of 2 ms, beside etcd."


def test_the_summary_does_not_show_an_earlier_release_as_etcd():
    results = results_of(measured("k8s", "vard_http", 1), measured("k8s", "vard_http 0.9.0", 2))

    assert report.summary(results).startswith("| workload | unit | vard_http |\n")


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
