"""Gives awkward text to every command, and passes what they print for a shell through bash.

The commands come from the programs' own tables, so a new one is checked without being listed.
"""

import os
import re
import subprocess

import pytest

from tests.e2e.vardctl.commands import SERVER_PROGRAM, runnable_commands
from tests.e2e.vardctl.terminal import on_a_terminal
from tests.harness.clients.vardctl import run, run_vard_http
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._monitoring.diagnosis import findings
from vard_http.client import Client, v3

pytestmark = pytest.mark.ci

WORD = "mark '\"$(>ran)\\&>ran *"
"""A shell splits this, or creates the file `ran`, unless it is quoted correctly."""

TEXT = f"{WORD}\nFORGED"

ENDLESS = {"watch", "exec-watch", "elect", "lock", "top", "bench"}
"""These would not end with plain arguments, so they run only as in LINES."""

LINES = """
    watch -r --after-index 1 /{text}
    exec-watch -r --after-index 1 /{text} -- ./missing
    lock --who {text}
    lock --timeout 0.01 {text}
    elect --timeout 0.01 {text} value
    top --once
    bench --help
    ls -r -p /
    get --prefix /
    -o extended get /{text}/key
    --debug set /{text}/key {word}
    get /only-v2{text}
    get /only-v3{text}
    find mark
    history /{text}/key
    diff /@1
    undo -r --dry-run /{text}@1
    undo -r --yes /{text}@1
    rm -r /{text}
    dump --hidden /other{text} /{text}
    why /{text} --user {text}
    user grant {text} --roles {text}
    role grant {text} --path //{text} --read
    role revoke {text} --path /other{text} --read
    member add --learner {text} http://127.0.0.1:1
"""
"""These reach the output that plain arguments do not."""


@pytest.fixture(scope="module")
def server():
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        server.terminate()
        server.extra_flags += ("--name", TEXT)
        server.start()
        url = server.endpoint.client_url
        with Client(url) as client, v3.Client(url) as v3_client:
            client.set(f"/only-v2{TEXT}", WORD)
            v3_client.put(f"/only-v3{TEXT}", WORD)
            with client.lock(TEXT, ttl=600, text=TEXT), v3_client.lock(TEXT, ttl=600):
                election = client.election(TEXT, ttl=600)
                election.campaign(TEXT)
                yield server
                election.release()


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("VISUAL", "true")
    monkeypatch.setenv("EDITOR", "true")


def plant(server, api):
    """Creates what an earlier command may have removed."""
    for words in (["user", "add", f"{TEXT}:password"], ["role", "add", TEXT]):
        run(server, api, *words)
    run(server, api, "rm", "-r", f"/{TEXT}")
    assert run(server, api, "set", f"/{TEXT}/key", WORD).status == 0
    assert run(server, "context", "save", TEXT).status == 0


def shell_parts(output):
    """Yields the commands, variables and flags in `output` that have the awkward text."""
    patterns = (
        r"`([^`]*)`",
        r"^cURL Command: (.*)",
        r"^[ \t]+((?:vardctl|vard-http|sudo|\.) .*)",
        r"^([A-Z_]+=.*)",
        r"^The present state is (.*)",
        r"has (?:the \w+|keys below|changes of) (.*): use --v",
    )
    for pattern in patterns:
        yield from (part for part in re.findall(pattern, output, re.M) if "mark" in part)


def check(output):
    assert not re.search(r"^\s*FORGED", output, re.M), output
    for part in shell_parts(output):
        script = f"printf '%s\\0' {part}"
        result = subprocess.run(
            ["bash", "-c", script], capture_output=True, timeout=TIMEOUT_SECONDS, text=True
        )
        assert (result.returncode, result.stderr, os.path.exists("ran")) == (0, "", False), part
        if not part.startswith("curl"):  # A request has the text in its own encoding.
            assert any(TEXT in word for word in result.stdout.split("\0")), part


def check_vardctl(server, api, words):
    result = run(server, api, *words, stdin=b"password\n")
    check(f"{result.out}\n{result.err}")


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("command", sorted(runnable_commands() - ENDLESS))
def test_every_command_of_vardctl_keeps_text_in_one_piece(server, command, api):
    plant(server, api)
    for arguments in ([], [TEXT], [f"/{TEXT}"], [f"missing{TEXT}"], [f"/{TEXT}/key", WORD]):
        # Without a user named root, `auth enable` fails, but `auth setup` would create one.
        if arguments or command != "auth setup":
            check_vardctl(server, api, [*command.split(), *arguments])


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("line", [line.strip() for line in LINES.strip().splitlines()])
def test_further_output_keeps_text_in_one_piece(server, line, api):
    plant(server, api)
    check_vardctl(server, api, [word.format(text=TEXT, word=WORD) for word in line.split()])


def test_every_endless_command_has_a_line():
    assert {line.split()[0] for line in LINES.strip().splitlines()} >= ENDLESS


@pytest.mark.parametrize("api", ["--v2", "--v3"])
@pytest.mark.parametrize("line", ["ls -r /", "watch -r --after-index 1 /{text}"])
def test_a_terminal_gets_one_line_for_a_key(server, line, api):
    plant(server, api)
    output = on_a_terminal(server, api, *(word.format(text=TEXT) for word in line.split()))
    assert "FORGED" in output
    check(output)


@pytest.mark.parametrize("command", sorted(SERVER_PROGRAM))
def test_every_command_of_vard_http_keeps_text_in_one_piece(command):
    lines = [[TEXT], [TEXT, TEXT]]
    for parameter in SERVER_PROGRAM[command].params:
        if parameter.metavar in ("DIR", "FILE") and command != "dev":  # dev would start serving.
            lines += [[parameter.opts[0], TEXT], [parameter.opts[0], TEXT, "node1=localhost"]]
    for arguments in lines:
        result = run_vard_http([command, *arguments])
        check(f"{result.out}\n{result.err}")


def test_the_advice_of_every_finding_keeps_text_in_one_piece():
    for name, outcomes in findings._TEMPLATES.items():
        for outcome, template in outcomes.items():
            text = template["text"] + template.get("advice", "")
            fields = re.findall(r"{(\w+)(?::shell)?}", text)
            numbers = re.findall(r"{(\w+):(?!shell)", text)
            values = dict.fromkeys(fields, TEXT) | dict.fromkeys([*numbers, "id"], 1)
            finding = findings.make_finding(name, outcome, level=findings.Level.OK, **values)
            check(f"{finding.text}\n{finding.advice}")
