"""Checks what users of etcdctl and of other command lines expect."""

import json

import click
import pytest

from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.servers.processes import start_server
from vard_http._vardctl.global_options import split_global_options
from vard_http._vardctl.main import vardctl


@pytest.fixture(scope="module")
def server():
    """Has data only in v3."""
    with start_server("vard", ["--bcrypt-cost=4"]) as running:
        for line in ("put /app/k v", "user add ann:pw", "role add ops"):
            assert run(running, "--v3", *line.split()).status == 0
        yield running


def command_paths(ctx, group):
    for name in group.list_commands(ctx):
        command = group.get_command(ctx, name)
        below = command_paths(ctx, command) if isinstance(command, click.Group) else [[]]
        yield from ([name, *path] for path in below)


def test_connection_options_may_follow_every_command():
    ctx = click.Context(vardctl, **vardctl.context_settings)
    options = ["--endpoints", "a:1", "--cacert=ca.pem", "--no-sync", "-u", "ann", "-w", "json"]
    for path in command_paths(ctx, vardctl):
        for line in ([*path, *options, "key"], [*path, "key", *options]):
            assert split_global_options(ctx, line) == (options, [*path, "key"])


@pytest.mark.parametrize(
    "line",
    [
        *("set k -- --debug", "set k v --swap-with-value --debug"),
        *("lock a --timeout 3 -- curl --key k", "exec-watch k sort -u", "why k --user ann"),
        *("status -w", "dump -o file", "defrag --cluster", "get --help", "get --v3 k"),
    ],
)
def test_a_commands_own_words_stay_with_it(line):
    assert split_global_options(
        click.Context(vardctl, **vardctl.context_settings), line.split()
    ) == ([], line.split())


def test_json_is_printed_or_its_alternative_is_named(server):
    line = ["status", "--endpoints", server.endpoint.client_url, "-w", "json"]
    assert json.loads(run_with_environment(line, {}).out)
    assert "vardctl --json member" in run(server, "member", "list", "-w", "json").err


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ("stauts", "status"),
        ("endpoint health", "cluster-health"),
        ("snapshot save f", "backup FILE"),
        ("user delete ann", "user remove"),
    ],
)
def test_an_unknown_command_gets_a_suggestion(line, suggestion):
    result = run_with_environment(line.split(), {})
    assert result.status == 3
    assert suggestion in result.err


@pytest.mark.parametrize(
    "line",
    [
        *("tree", "tree /app", "ls", "ls -r /app", "ls -o json", "get /app/k", "rm /app/k"),
        *("update /app/k v", "dump", "find --v2 k", "history /app/k", "diff /app/k@1h"),
        *("user list", "user get ann", "user remove ann", "role list", "role get ops"),
    ],
)
def test_what_finds_nothing_in_v2_points_to_v3(server, line):
    result = run(server, *line.split())
    assert "--v3" in result.err
    assert "--v3" not in result.out


def test_variables_may_come_from_a_file_that_windows_saved(server):
    environ = {
        "\N{BYTE ORDER MARK}ETCDCTL_ENDPOINTS": f"{server.endpoint.client_url}\r",
        "VARDCTL_API": "3\r",
    }
    assert run_with_environment(["get", "/app/k"], environ).out == "v\n"


@pytest.mark.etcd
def test_status_lists_the_members_of_an_etcd_without_v2():
    with start_server("etcd", ["--enable-v2=false"]) as etcd:
        assert etcd.endpoint.member_id in run(etcd, "status", "-w", "json").out
