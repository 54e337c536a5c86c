"""Checks that every word of a command line has its effect, or the command fails before it acts.

The lines are generated from the commands' declarations. A command has acted if it has connected to
anything, started a program, or changed a file.
"""

import json
import random
import socket
import subprocess
from pathlib import Path

import click
import pytest

from tests.e2e.vardctl.commands import SERVER_PROGRAM, walk
from tests.harness.clients.vardctl import run, run_vard_http, run_with_environment
from tests.harness.servers.processes import start_server
from vard_http._vardctl import main
from vard_http.client import Client, v3

pytestmark = pytest.mark.ci

COMMANDS = {
    **{
        name: command
        for name, command in walk(main.vardctl, "vardctl")
        if getattr(command, "invoke_without_command", True)
    },
    "vardctl history purge": main.vardctl.get_command(None, "history")
    .make_context("history", ["purge"])
    .command,
    **{f"vard-http {name}": command for name, command in SERVER_PROGRAM.items()},
}

ARGUMENTS = {
    "vardctl completion": ["bash"],
    "vardctl kubernetes export": ["pod", "11"],
    "vardctl kubernetes undelete": ["pod", "11"],
    "vardctl lock": ["11"],
    "vardctl exec-watch": ["11"],
    "vard-http dev": [],
    "vard-http gateway": [],
}
"""These commands need certain words, or take any number of them."""

ENDINGS = {
    "vardctl kubernetes export": ["--at=10m"],
    "vardctl lock": ["--who"],
    "vardctl exec-watch": ["--", "true"],
    "vard-http gateway": ["--endpoints=127.0.0.1:1"],
    "vard-http init": ["--member=n1=localhost"],
    "vard-http move": ["--from=http://127.0.0.1:1", "--to=http://127.0.0.1:1"],
    "vard-http resize": ["--keep=http://127.0.0.1:1"],
    "vard-http salvage": ["--data-dir=stopped"],
}


def options_of(command):
    return [each for each in command.params if isinstance(each, click.Option)]


def spellings(*commands):
    return {
        name
        for command in commands
        for option in options_of(command)
        for name in (*option.opts, *option.secondary_opts)
        if name.startswith("--")
    }


ALL_SPELLINGS = spellings(*COMMANDS.values())


def all_arguments(name):
    """Returns as many arguments as the command takes. Each is a number, a name and a file."""
    if name in ARGUMENTS:
        return ARGUMENTS[name]
    declared = [each for each in COMMANDS[name].params if isinstance(each, click.Argument)]
    count = sum(len(each.metavar.split()) if each.nargs < 0 else 1 for each in declared)
    return ["11", "12"][:count]


@pytest.fixture
def assert_rejected(tmp_path, monkeypatch):
    """Returns a function that runs a line, and checks that it fails with `named` before it acts."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name in ("11", "12", "13"):
        Path(name).write_text("kept")

    def act(*arguments, **_):
        pytest.fail(f"it has acted: {arguments}")

    for method in ("connect", "connect_ex", "bind"):
        monkeypatch.setattr(socket.socket, method, act)
    monkeypatch.setattr(socket, "getaddrinfo", act)
    monkeypatch.setattr(subprocess.Popen, "__init__", act)

    def check(line, named):
        program, *words = line
        if program == "vardctl":
            result = run_with_environment(words, {"XDG_CONFIG_HOME": str(tmp_path)}, b"input\n")
        else:
            result = run_vard_http(words)
        assert result.status, line
        assert named.lstrip("-") in result.err, line
        assert [file.read_text() for file in tmp_path.iterdir()] == ["kept"] * 3, line

    return check


def api_choices(name):
    return [[api] for api in ("--v2", "--v3") if api in spellings(COMMANDS[name])] or [[]]


@pytest.mark.parametrize("name", COMMANDS)
def test_a_wrong_option_is_rejected_in_every_position(name, assert_rejected):
    own = spellings(COMMANDS[name]) - {"--v2", "--v3"}
    foreign = ALL_SPELLINGS - own - spellings(main.vardctl) - {"--help"}
    if name in ("vard-http dev", "vard-http gateway"):
        foreign = {"--dry-run", "--recursive"}  # Others may be flags of the server.
    if name == "vardctl history purge":
        foreign -= spellings(COMMANDS["vardctl history"])  # With those, `purge` is a key.
    choose = random.Random(name).choice
    arguments = all_arguments(name)
    for api in api_choices(name):
        # With a word missing, the wrong option could be taken for that word.
        for given in (arguments, arguments[:-1]):
            words = [*name.split(), *given, *api]
            for at in range(1, len(words) + 1):
                mistyped = choose(sorted(own) or ["--help"]) + "x"
                wrong = [mistyped, f"{mistyped}=1", choose(sorted(foreign))]
                for word in wrong if at >= len(words) - 1 else [choose(wrong)]:
                    line = [*words[:at], word, *words[at:], *ENDINGS.get(name, ())]
                    if name == "vardctl exec-watch" and not given:
                        continue  # Its error is the missing key.
                    if name.startswith("vard-http") and at == 1:
                        line[1] = word = mistyped  # Here it is among the server's flags.
                    assert_rejected(line, word.partition("=")[0])


@pytest.mark.parametrize("name", COMMANDS)
def test_a_word_too_many_is_rejected_in_every_position(name, assert_rejected):
    path = name.split()
    arguments = [*all_arguments(name), "13"]
    for api in api_choices(name):
        for at in range(len(arguments) + 1):
            if name != "vardctl history purge" or at:
                line = [*path, *arguments[:at], *api, *arguments[at:], *ENDINGS.get(name, ())]
                assert_rejected(line, "13")
    for at in range(1, len(path) - name.endswith("purge")):
        assert_rejected([*path[:at], "13", *path[at:], *arguments[:-1]], "13")


@pytest.mark.parametrize("name", [name for name in COMMANDS if name.startswith("vardctl")])
def test_only_a_line_without_arguments_shows_the_help(name, assert_rejected):
    path, arguments = name.split(), all_arguments(name)[:1]
    assert run_with_environment([*path[1:], "--help"], {}).out.startswith("Usage:")
    for word in ("--help", "-help", "--help=false", "-h", "--h") if arguments else ():
        assert_rejected([*path, *arguments, word], "may be meant as an argument")
        assert_rejected([*path, word, *arguments], "may be meant as an argument")


@pytest.mark.parametrize("name", [*COMMANDS, "vardctl"])
def test_an_option_loses_neither_its_value_nor_the_next_option(name, assert_rejected):
    command, ending = (COMMANDS[name], []) if name in COMMANDS else (main.vardctl, ["ls"])
    for option in options_of(command):
        spelling = option.opts[0]
        if not (option.is_flag or option.multiple):
            assert_rejected([*name.split(), spelling, "11", spelling, "12", *ending], spelling)
        if not option.is_flag and option.metavar != "VALUE":
            assert_rejected([*name.split(), spelling, "--dry-run", *ending], spelling)
            assert_rejected([*name.split(), spelling], spelling)


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("vardctl set /k v -tll 5", "-tll"),
        ("vardctl set /k --json", "--json"),
        ("vardctl -v set /k v", "--version"),
        ("vardctl set /k -h", "--help"),
        ("vardctl -h prod set /k v", "--help"),
        ("vardctl lock job df -h", "--help"),
        ("vardctl exec-watch df / -h /k", "--help"),
        ("vardctl dump /k -o 11 -o12", "-o contradicts"),
        ("vardctl rm /k --password pw", "--password"),
        ("vardctl --user root:pw user add ann --password other", "--password"),
        ("vardctl set /k --endpoints=prod:2379", "--endpoints"),
        ("vardctl set /k v --ttl -1", "--ttl"),
        ("vardctl set /k v --swap-with-index 0 --swap-with-value x", "--swap-with-value"),
        ("vardctl rm /k --with-index 0", "--with-index"),
        ("vardctl rm --v3 -r --prefix /k", "--prefix"),
        ("vardctl rm -r /k --dry-run --dry-run=false", "--dry-run"),
        ("vardctl get /k --quorum --no-quorum", "--no-quorum"),
        ("vardctl get /k --show-secrets", "--show-secrets"),
        ("vardctl watch /k --after-index -1", "--after-index"),
        ("vardctl -o wrong rm /k", "wrong"),
        ("vardctl -o table rm /k", "table"),
        ("vardctl -o json user remove ann", "json"),
        ("vardctl --v2 rm --v3 /k", "--v3"),
        ("vardctl --v2 compact 11", "--v2"),
        ("vardctl --v2 lease revoke 11 --yes", "--v2"),
        ("vardctl --v2 get --decode /k", "--v2"),
        ("vardctl --v2 history purge --yes", "--v2"),
        ("vardctl --v3 auth setup", "--v3"),
        ("vardctl --v3 import --snap 11", "--v3"),
        ("vardctl --v3 bench", "--v3"),
        ("vardctl lock --v3 job --who --revoke --yes", "--who"),
        ("vardctl lock job --who --ttl 5", "--ttl"),
        ("vardctl lock job --yes -- true", "--yes"),
        ("vardctl lock job --grace 5", "--grace"),
        ("vardctl elect job --listen --timeout 5", "--timeout"),
        ("vardctl status --interval 5s", "--interval"),
        ("vardctl top --once --interval 5s", "--interval"),
        ("vardctl backup -", "standard output"),
        ("vard-http backup -", "standard output"),
        ("vardctl backup new --wal-dir 11", "--wal-dir"),
        ("vard-http backup new --data-dir 11 --user ann:pw", "--user"),
        ("vard-http import --from a:1 --to b:1 --allow-loss", "--allow-loss"),
        ("vard-http import --data-dir 11 --into new --leave-out auth", "--leave-out"),
        ("vard-http import --data-dir 11 --into new --to-user root:pw", "--to-user"),
    ],
)
def test_a_known_word_that_would_have_no_effect_is_rejected(line, named, assert_rejected):
    assert_rejected(line.split(), named)


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as running:
        yield running


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_value_may_begin_with_a_dash(server, api):
    for words in (["-5"], ["-Xmx1g"], ["-----BEGIN KEY-----"], ["--a b"], ["--", "--debug"]):
        assert run(server, "set", api, "/dash", *words).status == 0
        assert run(server, "get", api, "/dash").out == f"{words[-1]}\n"


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_the_index_0_requires_a_new_key(server, api):
    assert run(server, "set", api, "/once", "first", "--swap-with-index", "0").status == 0
    assert run(server, "set", api, "/once", "second", "--swap-with-index", "0").status == 4
    assert run(server, "get", api, "/once").out == "first\n"


@pytest.mark.parametrize("api", ["--v2", "--v3"])
def test_a_dry_run_of_rm_changes_nothing_and_predicts_the_result(server, api):
    def names():
        nodes = json.loads(run(server, "dump", api).out)["nodes"]
        return {node["key"] + "/" * node.get("dir", False) for node in nodes}

    url = server.endpoint.client_url
    with Client(url) as two, v3.Client(url) as three:
        for key in ("/", "/app", "/app/a", "/empty", "/none"):
            for flags in ("", "-r", "--dir", "--prefix", "--with-value=v", "--with-index=1"):
                for name in ("/app/a", "/app/sub/b", "/app/_hidden", "/apple"):
                    (two.set if api == "--v2" else three.put)(name, "v")
                run(server, "mkdir", "/empty")
                line = ["rm", api, key, *flags.split()]
                before = names()
                dry = run(server, *line, "--dry-run")
                assert names() == before
                real = run(server, *line)
                assert dry.status == real.status, line
                assert dry.err.split("(")[0] == real.err.split("(")[0] or not real.status, line
                removed = sorted(before - names())
                assert sorted(dry.out.splitlines()) == [f"would remove {each}" for each in removed]
    run(server, "set", api, "/one", "v")
    plan = json.loads(run(server, "--json", "rm", api, "/one", "--dry-run").out)
    assert plan == {"plan": [{"action": "remove", "key": "/one"}]}
