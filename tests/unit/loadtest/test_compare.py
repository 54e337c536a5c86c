"""How a comparison orders its steps, handles failures, and resumes."""

import shutil
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from loadtest import cases, compare, servers
from loadtest.case import Bench
from loadtest.cases import GROUPS, UnknownRow, choose
from loadtest.releases import LAST_RELEASE
from loadtest.report import SUMMARY_ROWS
from loadtest.results import Results
from loadtest.servers import Server
from tests.harness.paths import DOCS, ROOT

pytestmark = pytest.mark.ci


class FakeGroups:
    """Stands in for all servers. `measured` lists what ran, and `error` is raised at `break_at`."""

    def __init__(self):
        self.measured = []
        self.break_at = None
        self.error = RuntimeError("the server exited")
        self.incorrect = {}
        self.running = set()

    def run(self, bench, rows):
        self.running.add(bench.server.name)
        try:
            yield None
            yield from self._measure(bench, rows)
        finally:
            self.running.remove(bench.server.name)

    def _measure(self, bench, rows):
        for row in rows:
            step = (row, bench.server.name, bench.round)
            if step == self.break_at:
                raise self.error
            self.measured.append(step)
            measurement = bench.measurement(row, 3.0 if bench.is_vard else 2.0)
            measurement.p99_ms = 5.0
            measurement.incorrect = self.incorrect.get(bench.server.name, 0)
            yield measurement


@pytest.fixture
def fakes(monkeypatch):
    fakes = FakeGroups()
    monkeypatch.setattr(cases, "GROUPS", tuple(replace(each, run=fakes.run) for each in GROUPS))
    monkeypatch.setattr(servers, "reference", lambda command: Server(command, (command,)))
    monkeypatch.setattr(servers, "newest_etcd", lambda: servers.reference("etcd"))
    monkeypatch.setattr(compare, "_prepare_tools", lambda suites: None)
    monkeypatch.setattr(compare.machine, "describe", lambda data: {"CPU": "2 x Example"})
    monkeypatch.setattr(compare.signal, "signal", lambda *_: None)
    return fakes


@pytest.fixture
def run(tmp_path, fakes):
    return lambda *flags: compare.main(["--rounds=1", "--sync-ms=2", f"--out={tmp_path}", *flags])


def stored(out):
    results = Results.load(out / "results.json")
    return [(each.row, each.server, each.round) for each in results.measurements]


def origins(out):
    results = Results.load(out / "results.json")
    return {(each.row, each.sync_ms, each.run) for each in results.measurements}


def test_servers_alternate_and_change_their_order_each_round(tmp_path, fakes, run):
    assert run("--rows=k8s,put-1", "--rounds=2") == 0

    assert fakes.measured == [
        ("k8s", "etcd", 1),
        ("k8s", "vard_http", 1),
        ("put-1", "etcd", 1),
        ("put-1", "vard_http", 1),
        ("k8s", "vard_http", 2),
        ("k8s", "etcd", 2),
        ("put-1", "vard_http", 2),
        ("put-1", "etcd", 2),
    ]
    assert stored(tmp_path) == fakes.measured


def test_the_servers_take_turns_row_by_row_and_become_idle_in_between(fakes, run, monkeypatch):
    monkeypatch.setattr(Bench, "await_idle", lambda bench: fakes.measured.append(bench.server.name))

    run("--rows=auth")

    assert fakes.measured == [
        *("etcd", "vard_http"),
        *(("auth-get", "etcd", 1), "etcd", ("auth-get", "vard_http", 1), "vard_http"),
        *(("auth-put", "etcd", 1), "etcd", ("auth-put", "vard_http", 1), "vard_http"),
    ]


@pytest.mark.parametrize("error", [KeyboardInterrupt, RuntimeError])
@pytest.mark.parametrize("server", ["etcd", "vard_http"])
def test_all_servers_are_stopped_after_an_error_in_the_turn_of_one(fakes, run, server, error):
    fakes.break_at = ("auth-put", server, 1)
    fakes.error = error()  # Its traceback keeps the groups' generators from being collected.

    run("--rows=auth")

    assert fakes.running == set()


def test_v2_can_have_several_references(fakes, run):
    run("--rows=v2-put-1", "--v2-reference=a", "--v2-reference=b")

    assert [server for _, server, _ in fakes.measured] == ["a", "vard_http", "b"]


def test_v3_uses_all_references_and_v2_only_the_v2_reference(fakes, run):
    run("--rows=k8s,v2-put-1", "--reference=a", "--reference=b", "--v2-reference=c")

    assert [server for _, server, _ in fakes.measured] == ["a", "vard_http", "b", "c", "vard_http"]


def test_the_locust_command_compares_only_its_rows_with_the_given_reference(tmp_path, fakes):
    flags = ["--reference=a", "--duration=5", "--users=7", "--sync-ms=2", f"--out={tmp_path}"]

    assert compare.main([*compare.LOCUST_DEFAULTS, *flags]) == 0

    rows = [row.name for row in cases.rows_of("locust")]
    assert fakes.measured == [(row, server, 1) for row in rows for server in ("a", "vard_http")]
    assert "--seconds 5 --users 7" in Results.load(tmp_path / "results.json").runs[0].flags
    assert "(images/locust.svg)" in (tmp_path / "report.md").read_text()
    assert "compared with a: Locust" in (tmp_path / "images/locust.svg").read_text()


def test_vard_can_be_measured_alone(tmp_path, fakes, run):
    assert run("--rows=k8s", "--no-reference") == 0

    assert fakes.measured == [("k8s", "vard_http", 1)]
    assert "`k8s`" in (tmp_path / "report.md").read_text()


def test_the_ratios_of_the_chosen_rows_are_printed(run, capsys):
    run("--rows=k8s")
    capsys.readouterr()

    run("--rows=v2-connect")

    heading, _, _header, _rule, line = capsys.readouterr().out.splitlines()
    assert heading == "Measured with syncs of 2 ms, compared with etcd:"
    assert line.replace(" ", "") == "|`v2-connect`|GETonanewconnection|ops/s|**3**|2|1.50|"


def test_a_failed_group_keeps_its_earlier_rows_and_the_run_continues(tmp_path, fakes, run):
    fakes.break_at = ("put-64k", "etcd", 1)

    assert run("--rows=values") == 1

    failures = Results.load(tmp_path / "results.json").failures
    assert [(each.row, each.reason) for each in failures] == [
        ("put-64k", "the server exited"),
        ("put-1m", "the server exited"),
    ]
    assert [server for _, server, _ in stored(tmp_path)] == ["etcd", *["vard_http"] * 3]


@pytest.mark.parametrize(("server", "status"), [("vard_http", 1), ("etcd", 0)])
def test_incorrect_responses_are_reported_and_ours_fail_the_run(
    tmp_path, fakes, run, server, status
):
    fakes.incorrect[server] = 7

    assert run("--rows=k8s") == status
    assert f"{server} | incorrect responses: 7" in (tmp_path / "report.md").read_text()


def test_an_interrupted_run_writes_its_report(tmp_path, fakes, run):
    fakes.break_at = ("put-1", "etcd", 1)
    fakes.error = KeyboardInterrupt()

    assert run("--rows=k8s,put-1") == 130

    assert stored(tmp_path) == [("k8s", "etcd", 1), ("k8s", "vard_http", 1)]
    assert "`k8s`" in (tmp_path / "report.md").read_text()


def test_a_resumed_run_repeats_only_incomplete_groups_but_on_all_servers(tmp_path, fakes, run):
    fakes.break_at = ("auth-put", "vard_http", 1)
    run("--rows=k8s,auth")
    fakes.break_at = None
    fakes.measured.clear()

    assert run("--rows=k8s,auth", "--resume") == 0

    names = ("etcd", "vard_http")
    assert fakes.measured == [(row, name, 1) for row in ("auth-get", "auth-put") for name in names]
    assert len(stored(tmp_path)) == 6


def test_repeating_a_group_replaces_only_its_rows(tmp_path, run):
    run("--rows=k8s,put-1", "--rounds=2")
    run("--rows=k8s")

    assert [row for row, _, _ in stored(tmp_path)] == ["put-1"] * 4 + ["k8s"] * 2
    assert origins(tmp_path) == {("put-1", 2, 1), ("k8s", 2, 2)}


def test_syncs_of_2_ms_and_the_fast_disk_are_measured_by_default(tmp_path, fakes):
    assert compare.main(["--rows=k8s", f"--out={tmp_path}"]) == 0

    assert origins(tmp_path) == {("k8s", 2, 1), ("k8s", 0, 1)}


def test_a_row_with_a_delay_of_its_own_is_measured_once_with_that(tmp_path, fakes, run):
    run("--rows=slow-v2-all,slow-v2-leader,startup-cpu", "--sync-ms=2,0", "--no-reference")

    assert len(fakes.measured) == 3
    assert origins(tmp_path) == {
        ("slow-v2-all", 20, 1),
        ("slow-v2-leader", 200, 1),
        ("startup-cpu", 0, 1),
    }


def test_repeating_a_row_on_one_disk_keeps_the_other_disk_with_its_run(tmp_path, run):
    run("--rows=k8s", "--sync-ms=2,0")
    run("--rows=k8s", "--sync-ms=2")
    run("--rows=k8s", "--sync-ms=2")

    assert origins(tmp_path) == {("k8s", 0, 1), ("k8s", 2, 2)}
    assert [each.number for each in Results.load(tmp_path / "results.json").runs] == [1, 2]


def test_a_resumed_run_does_not_take_one_disk_for_the_other(tmp_path, run):
    run("--rows=k8s", "--sync-ms=2")
    run("--rows=k8s", "--sync-ms=2,0", "--resume")

    assert origins(tmp_path) == {("k8s", 2, 1), ("k8s", 0, 2)}


def test_a_release_is_measured_beside_the_etcd_of_each_api(fakes, run):
    run("--rows=k8s,slow-v2-all", f"--release={LAST_RELEASE}", "--reference=a", "--v2-reference=b")

    ours = ["vard_http", f"vard_http {LAST_RELEASE}"]
    assert [server for _, server, _ in fakes.measured] == ["a", *ours, "b", *ours]


def test_a_whole_run_puts_every_row_in_the_report_and_the_main_rows_on_the_page(tmp_path, run):
    page = tmp_path / "results.md"
    shutil.copy(DOCS / "benchmarks/results.md", page)

    assert run(f"--page={page}") == 0

    text = (tmp_path / "report.md").read_text()
    rows = [row for group in GROUPS for row in group.rows]
    assert [row.name for row in rows if f"| `{row.name}` | {row.title} |" not in text] == []
    summary, _command = page.read_text().split("## Running the benchmarks")
    assert summary.count("`) | ") == sum(map(len, SUMMARY_ROWS.values()))
    chart = ElementTree.parse(tmp_path / "images" / "speed.svg")
    assert any(text.startswith("Put of 1 MiB") for text in chart.getroot().itertext())


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--rows=put-3"], "no such row: put-3"),
        ([f"--page={ROOT / 'LICENSE'}"], "needs the lines"),
        (["--rows=k8s", "--users=5"], "are for Locust's rows"),
        (["--release=0.0.1"], "is not archived"),
        (["--reference=a", "--reference=a"], "the same version"),
    ],
)
def test_bad_options_are_rejected_before_any_measurement(fakes, run, capsys, flags, message):
    assert run(*flags) == 2
    assert message in capsys.readouterr().err
    assert fakes.measured == []


def test_names_select_rows_groups_and_suites():
    chosen = choose(["list", "auth", "json"])

    assert [[row.name for row in group.rows] for group in chosen] == [
        ["list"],
        ["auth-get", "auth-put"],
        ["json-get-64", "json-put-64"],
    ]
    with pytest.raises(UnknownRow, match="put-3"):
        choose(["put-1", "put-3"])


def test_row_names_are_unique():
    names = [row.name for group in GROUPS for row in group.rows]

    assert len(set(names)) == len(names)
