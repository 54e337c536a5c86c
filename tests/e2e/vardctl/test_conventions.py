"""Walks all commands of both programs, and checks the conventions in docs/reference/tools.md."""

import json
import re
import shlex
from pathlib import Path

import click
import pytest

from tests.e2e.vardctl.commands import SERVER_PROGRAM, full_name, runnable_commands, walk
from tests.harness.clients.vardctl import gateway_settings, run_vard_http, run_with_environment
from tests.harness.paths import ROOT
from tests.harness.servers.ports import lease_port
from tests.harness.servers.standby import url_of
from vard_http._command_line.spellings import CONNECTION_OPTIONS
from vard_http._config import load
from vard_http._vardctl import main
from vard_http._vardctl.json_commands import WITH_RESULT, WITHOUT_RESULT

pytestmark = pytest.mark.smoke

WITHOUT_JSON = {
    *("exec-watch", "edit", "elect", "standby takeover", "standby hand-back"),
    *("tree", "kubernetes export", "completion", "docs"),
}
"""These commands of vardctl run other programs or until they are stopped, or print a document."""

SERVERS = {"gateway", "dev"}


ALL_COMMANDS = {
    **dict(walk(main.vardctl, "vardctl")),
    "vardctl history purge": main.vardctl.get_command(None, "history")
    .make_context("history", ["purge"])
    .command,
    **{f"vard-http {name}": command for name, command in SERVER_PROGRAM.items()},
}

PARAMETERS = [(name, each) for name, command in ALL_COMMANDS.items() for each in command.params]


def spellings(name):
    return {spelling for parameter in ALL_COMMANDS[name].params for spelling in parameter.opts}


def test_every_command_has_json_or_a_reason_against_it():
    assert runnable_commands() == WITH_RESULT | WITHOUT_RESULT | WITHOUT_JSON
    without = {name for name in SERVER_PROGRAM if "--json" not in spellings(f"vard-http {name}")}
    assert without == SERVERS


@pytest.fixture(scope="module")
def nowhere():
    """Is a URL at which nothing listens."""
    unused = lease_port()
    yield url_of(unused)
    unused.release()


def examples():
    """Returns the arguments of the help's examples that do not choose a cluster themselves."""
    lines = Path(main.__file__).with_name("examples.txt").read_text().splitlines()
    commands = (shlex.split(line, comments=True)[1:] for line in lines)
    return [words for words in commands if words and not words[0].startswith("-")]


@pytest.mark.parametrize("name", [*sorted(WITHOUT_JSON), "lock", "user", "help"])
def test_a_command_without_json_fails_before_it_connects(name, nowhere):
    words = next((each for each in examples() if full_name(each) == name), [name])
    at = len(name.split())
    for line in (["--json", *words], [*words[:at], "--json", *words[at:]]):
        result = run_with_environment(line, {"ETCDCTL_ENDPOINTS": nowhere})
        assert (result.status, result.out) == (1, "")
        assert "prints no JSON" in result.err


@pytest.mark.parametrize("name", sorted(SERVERS))
def test_a_server_rejects_json(name, nowhere):
    endpoints = ["--endpoints", nowhere] if name == "gateway" else []
    result = run_vard_http(["--json", name, *endpoints])
    assert (result.status, result.out) == (2, "")


@pytest.mark.ci
def test_invalid_arguments_leave_standard_output_empty(nowhere):
    for name in sorted(runnable_commands()):
        line = ["--json", *name.split(), "--nonsense"]
        result = run_with_environment(line, {"ETCDCTL_ENDPOINTS": nowhere})
        assert (result.status, result.out) == (1, ""), name
    for name in SERVER_PROGRAM.keys() - SERVERS:
        result = run_vard_http(["--json", name, "--nonsense"])
        assert (result.status, result.out) == (2, ""), name


def statuses_without_a_member():
    """Reads the table in the manual, and maps a command, or "" for the others, to its statuses."""
    text = (
        (ROOT / "docs/reference/tools.md").read_text().partition("| If no member is reachable |")[2]
    )
    statuses = {}
    for commands, status in re.findall(
        r"^\| (.*) \| ([\d or]+) \|$", text.partition("\n\n")[0], re.M
    ):
        statuses |= dict.fromkeys(re.findall("`(.*?)`", commands) or [""], status.split(" or "))
    return statuses


@pytest.mark.ci
def test_the_manual_has_the_status_for_an_unreachable_cluster(nowhere, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    dump = {"format": "vardctl-dump", "version": 1, "key": "/a", "nodes": []}
    Path("app.json").write_text(json.dumps(dump))
    Path("app.yaml").write_text(json.dumps(dump))
    documented = statuses_without_a_member()
    environment = {"ETCDCTL_ENDPOINTS": nowhere, "ETCDCTL_COMMAND_TIMEOUT": "1s"}
    wrong = {}
    for words in examples():
        name = full_name(words)
        is_local = name in ("import", "docs", "completion") or name.startswith("context")
        runs_program = {"--", "--stop-source", "--switch"}.intersection(words)
        if is_local or runs_program or {"--watch", "--from"}.intersection(words):
            continue
        flags = [] if name in WITHOUT_JSON or "--decode" in words else ["--json"]
        result = run_with_environment([*flags, *words], environment, stdin=b"password\n")
        if flags and result.out:
            assert isinstance(json.loads(result.out), dict)
        expected = documented.get(name, documented.get(words[0], documented[""]))
        if f"{result.status:d}" not in expected:
            wrong[shlex.join(words)] = int(result.status)
    assert wrong == {}


def test_an_option_for_a_length_of_time_says_so():
    for name, parameter in PARAMETERS:
        is_flag = getattr(parameter, "is_flag", False)
        if re.search("ttl|timeout|wait|grace|interval|window|duration|seconds", parameter.name):
            assert is_flag or parameter.metavar in ("SECONDS", "DURATION"), (name, parameter.name)


def test_a_duration_works_wherever_seconds_are_taken():
    types = [each.type for _, each in PARAMETERS if each.metavar == "SECONDS"]
    assert len(types) > 15
    for kind in types:
        assert kind("1m30s") == kind("90") == 90
        assert type(kind("1m30s")) is type(kind("90"))
        if isinstance(kind("90"), float):
            assert kind("500ms") == 0.5
        else:
            with pytest.raises(click.UsageError, match="not a whole number of seconds"):
                kind("500ms")
    assert load(["--auth-token-ttl=5m"], {}) == load(["--auth-token-ttl=300"], {})


def test_a_bare_number_for_a_duration_gets_the_right_spelling():
    options = [each for _, each in PARAMETERS if each.metavar == "DURATION" and not each.hidden]
    assert len(options) > 5
    for option in options:
        with pytest.raises(click.UsageError, match='did you mean "5s"'):
            option.type.convert("5", option, None)


@pytest.mark.parametrize(
    ("name", "prefixes"),
    [
        ("vardctl", [""]),
        ("vard-http backup", [""]),
        ("vard-http import", ["from-", "to-"]),
        ("vard-http move", ["from-", "to-"]),
    ],
)
def test_a_client_takes_all_connection_options(name, prefixes):
    for prefix in prefixes:
        for option, kept in CONNECTION_OPTIONS.items():
            if option != "endpoints" or not prefix:  # --from and --to have the URLs.
                assert {f"--{prefix}{each}" for each in (option, *kept)} <= spellings(name)


def test_every_command_that_connects_takes_the_same_tls_options():
    for name in ALL_COMMANDS:
        for prefix in ("", "from-", "to-"):
            own = {each.removeprefix(f"--{prefix}") for each in spellings(name)}
            if own & {"endpoints", "endpoint", "cacert", "ca-file"}:
                assert {"cacert", "cert", "key"} <= own, name
    assert {"--ca-file", "--cert-file", "--key-file"} <= spellings("vard-http resize")
    _, flags = gateway_settings(["--endpoints=a:1", "--cacert=ca", "--cert=c", "--key=k"])
    assert flags == ["--peer-trusted-ca-file=ca", "--peer-cert-file=c", "--peer-key-file=k"]


def test_the_help_shows_one_long_spelling_of_each_option():
    for name, parameter in PARAMETERS:
        record = parameter.get_help_record(click.Context(ALL_COMMANDS[name]))
        shown = set(re.findall(r"--[\w-]+", record[0] if record else "")) & set(parameter.opts)
        assert len(shown - {"--rw"}) <= 1, name  # --rw is the short form of --readwrite.


def test_the_help_lists_each_command_once():
    for name, group in ALL_COMMANDS.items():
        if isinstance(group, click.Group):
            page = run_with_environment([*name.split()[1:], "--help"], {}).out
            rows = re.findall(r"^  ([a-z-]+)(?:, [a-z]+)?  ", page, re.M)
            listed = [full_name([*name.split()[1:], row]) for row in rows if row[0] != "-"]
            children = group.list_commands(None)
            expected = {full_name([*name.split()[1:], each]) for each in children} - {"import"}
            assert sorted(listed) == sorted(expected)
    assert "  defrag " not in run_with_environment(["--help"], {}).out
