"""Tests `python -m loadtest locust` on invented recordings. tests/e2e/benchmarks/ runs Locust."""

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from loadtest import locust_reports
from loadtest.case import Bench
from loadtest.locust_bench.measure import RunFailed, figures
from loadtest.locust_bench.plan import CAPACITY, LATENCY, Plan, Step, contenders
from loadtest.locust_bench.recording import Recording
from loadtest.results import Results
from loadtest.servers import Server
from vard_http import __version__

ETCD = Server("etcd 3.4.23", ("etcd",))
AIOHTTP = f"vard_http {__version__} (aiohttp)"
BUILTIN = f"vard_http {__version__} (built-in listener)"
SVG = "{http://www.w3.org/2000/svg}"


def bench_of(step):
    return Bench(step.contender.server, step.round, 1, sync_ms=step.sync_ms)


def recorded(step, requests=100, **fields):
    """Returns the figures of one second with these requests of 1 ms."""
    recording = Recording(seconds=1, request_ms=[1.0] * requests, **fields)
    return figures(bench_of(step), step, recording)


@pytest.fixture
def run(monkeypatch, tmp_path):
    """Runs the command, with a function of the step in place of the cluster and Locust."""
    monkeypatch.setattr(locust_reports, "require_locust", lambda: None)
    monkeypatch.setattr(locust_reports, "reference", lambda _: ETCD)
    monkeypatch.setattr(locust_reports.machine, "describe", lambda _: {"CPU": "2 x Test"})

    def run(outcome, *flags):
        def measure(plan, step, report):
            results = outcome(step)
            report.write_text(step.title)
            return results

        monkeypatch.setattr(locust_reports, "measure", measure)
        return locust_reports.main(["--out", str(tmp_path), "--sync-ms", "2", *flags])

    return run


def printed_cells(text, section, api, server):
    """Returns a server's cells in a printed table, by the titles of the columns."""
    table = text.split(f"## {section}")[1].split(f"| {api}")[1].split("\n\n")[0]
    header, _, *lines = ([cell.strip() for cell in line.split("|")] for line in table.splitlines())
    [line] = [line for line in lines if line[1] == server]
    return dict(zip(header[1:-1], line[2:-1], strict=True))


def chart_texts(path):
    return [element.text for element in ElementTree.parse(path).iter(f"{SVG}text")]


def test_every_run_happens_once_and_each_of_ours_runs_next_to_etcd():
    steps = list(Plan(contenders(ETCD), [2, 0], rounds=2, seconds=1, users=1, members=1).steps())

    assert len({step.report_name for step in steps}) == len(steps) == 2 * 2 * 2 * 2 * 3
    assert [step.contender.name for step in steps[:24]] == [AIOHTTP, ETCD.name, BUILTIN] * 8
    assert [step.contender.name for step in steps[24:]] == [BUILTIN, ETCD.name, AIOHTTP] * 8


def test_each_http_server_is_chosen_by_its_flag_whatever_the_default():
    flags = {each.name: each.flags for each in contenders(ETCD)}

    assert flags[AIOHTTP] == ("--http-server=aiohttp",)
    assert flags[BUILTIN] == ("--http-server=builtin",)


def test_the_figures_count_neither_failures_nor_watch_events_as_requests():
    step = Step(1, 0, "v3", LATENCY, contenders(ETCD)[0])
    recording = Recording(
        seconds=4, server_cpu_seconds=0.1, locust_cpu_seconds=1, locust_run_queue_seconds=2
    )
    for milliseconds in range(200, 0, -1):
        recording.add("POST", milliseconds)
    recording.add("WATCH", 5000)
    recording.add_error("first")
    recording.add_error("second")

    requests, watch = figures(bench_of(step), step, recording)

    assert (requests.row, requests.value) == ("v3-latency", 50)
    assert (requests.p50_ms, requests.p99_ms) == (100, 198)
    assert (requests.cpu_us, requests.client_busy_percent) == (500, 75)
    assert (requests.errors, requests.first_error) == (2, "first")
    assert (watch.row, watch.p99_ms) == ("v3-watch", 5000)


def test_a_run_without_a_successful_request_names_the_first_error():
    step = Step(1, 0, "v2", CAPACITY, contenders(ETCD)[0])

    with pytest.raises(RunFailed, match="status 503"):
        recorded(step, requests=0, errors=1, first_error="status 503")


def test_each_figure_is_printed_under_its_own_disk_load_api_and_server(run, capsys):
    rates = []

    def outcome(step):
        rate = 100 + len(rates)
        rates.append((step, rate))
        return recorded(step, rate, server_cpu_seconds=2 * rate**2 / 1e6)

    assert run(outcome, "--sync-ms", "2,0") == 0

    text = capsys.readouterr().out
    assert len(rates) == 24
    for step, rate in rates:
        disk = "syncs of 2 ms" if step.sync_ms else "the fast disk"
        section = f"{step.load.name.capitalize()}, with {disk}"
        cells = printed_cells(text, section, step.api, step.contender.name)
        assert (cells["requests/s"], cells["CPU µs/request"]) == (str(rate), str(2 * rate))
    assert re.search(r"## Capacity.*\n\n.*never pause", text)
    assert re.search(r"## Latency.*\n\n.*do not show capacity", text)


def test_the_printed_page_links_to_every_file_of_the_run(run, capsys, tmp_path):
    run(recorded, "--sync-ms", "2,0", "--rounds", "2")

    page = Path(capsys.readouterr().out.splitlines()[-1].split(": ")[1])
    linked = re.findall(r'(?:href|src)="([^"]+)"', page.read_text())
    assert sorted([*linked, page.name, "summary.md"]) == sorted(p.name for p in tmp_path.iterdir())
    assert len(Results.load(tmp_path / "locust.json").measurements) == 48


def test_rounds_are_shown_as_their_median_and_range(run, capsys, tmp_path):
    def outcome(step):
        factor = 2 if step.contender.label == "etcd" else 1
        return recorded(step, factor * {1: 700, 2: 100, 3: 200}[step.round])

    run(outcome, "--rounds", "3")

    cells = printed_cells(capsys.readouterr().out, "Capacity", "v2", AIOHTTP)
    assert cells["requests/s"] == "200 (100 to 700)"
    assert "200 <small>100 to 700</small>" in (tmp_path / "index.html").read_text()
    chart = tmp_path / "locust-2ms.svg"
    assert {AIOHTTP, BUILTIN, ETCD.name, "200", "400"} <= set(chart_texts(chart))
    root = ElementTree.parse(chart).getroot()
    ours, etcd = (root.find(f"{SVG}rect[@class='{label}']") for label in ("aiohttp", "etcd"))
    assert int(etcd.get("width")) == 2 * int(ours.get("width")) > 0


def test_a_capacity_that_locust_may_have_limited_is_marked(run, capsys, tmp_path):
    def outcome(step):
        waiting = 0.45 if (step.api, step.contender.label) == ("v2", "builtin") else 0
        return recorded(step, locust_cpu_seconds=0.5, locust_run_queue_seconds=waiting)

    run(outcome)

    text = capsys.readouterr().out
    assert printed_cells(text, "Capacity", "v2", BUILTIN)["requests/s"] == "≥ 100"
    assert text.split("## Ratios")[0].count("≥ 100") == 1
    assert chart_texts(tmp_path / "locust-2ms.svg").count("≥ 100") == 1
    assert "may be able to do more" in text


def test_two_lower_bounds_are_compared_by_their_processor_time(run, capsys, tmp_path):
    requests_and_cpu_us = {"aiohttp": (300, 40), "builtin": (1800, 10), "etcd": (600, 20)}

    def outcome(step):
        requests, cpu_us = requests_and_cpu_us[step.contender.label]
        is_limited = step.contender.label != "aiohttp" and step.round == 2
        # The machine is slower in each round, so the ranges of the servers overlap.
        return recorded(
            step,
            requests // step.round,
            server_cpu_seconds=requests * cpu_us / 1e6,
            locust_cpu_seconds=1 if is_limited else 0,
        )

    run(outcome, "--rounds", "3")

    text = capsys.readouterr().out
    assert printed_cells(text, "Ratios", "v2", f"{BUILTIN}: capacity, CPU µs/request") == {
        "vard_http": "**20** (10 to 30)",
        "etcd": "40 (20 to 60)",
        "ratio": "0.50 (0.50 to 0.50)",
    }
    assert f"{BUILTIN}: capacity, requests/s" not in text
    assert printed_cells(text, "Ratios", "v2", f"{AIOHTTP}: capacity, requests/s") == {
        "vard_http": "150 (100 to 300)",
        "etcd": "≥ **300** (200 to 600)",
        "ratio": "≤ 0.50 (0.50 to 0.50)",
    }
    assert "<strong>20</strong> <small>10 to 30</small>" in (tmp_path / "index.html").read_text()


def test_failed_requests_are_reported_everywhere_as_text(run, capsys, tmp_path):
    def outcome(step):
        if (step.row, step.contender.label) == ("v3-capacity", "etcd"):
            # ESC [2J clears a terminal.
            return recorded(step, errors=7, first_error="<script>\x1b[2J")
        return recorded(step)

    assert run(outcome) == 1

    text = capsys.readouterr().out
    assert printed_cells(text, "Capacity", "v3", ETCD.name)["failures"] == "7"
    assert "7 failed; the first: <script> [2J" in text
    assert "&lt;script&gt;" in (tmp_path / "index.html").read_text()
    assert "etcd 3.4.23: 7" in chart_texts(tmp_path / "locust-2ms.svg")[-1]


def test_a_server_that_does_not_start_leaves_the_others_figures(run, capsys, tmp_path):
    def outcome(step):
        if step.contender.label == "etcd":
            return [bench_of(step).failure(step.row, RuntimeError("m0 exited"))]
        return recorded(step)

    assert run(outcome) == 1

    text = capsys.readouterr().out
    assert set(printed_cells(text, "Capacity", "v2", ETCD.name).values()) == {"-"}
    assert printed_cells(text, "Capacity", "v2", AIOHTTP)["requests/s"] == "100"
    assert text.count("not measured: m0 exited") == 4
    assert chart_texts(tmp_path / "locust-2ms.svg").count("not measured") == 6


@pytest.mark.parametrize("completed", range(12))
def test_an_interrupted_benchmark_writes_what_it_has(run, tmp_path, completed):
    done = []

    def outcome(step):
        if len(done) == completed:
            raise KeyboardInterrupt
        done.append(step)
        return recorded(step)

    assert run(outcome) == 130

    page = (tmp_path / "index.html").read_text()
    assert f"interrupted, with {12 - completed} run" in page
    assert set(re.findall(r'href="(.+?\.html)"', page)) == {step.report_name for step in done}


def test_a_missing_reference_is_reported_before_anything_is_written(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(locust_reports, "require_locust", lambda: None)

    status = locust_reports.main(["--reference", "./missing", "--out", str(tmp_path / "out")])

    assert (status, list(tmp_path.iterdir())) == (1, [])
    assert "no such program: './missing'" in capsys.readouterr().err
