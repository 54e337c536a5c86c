"""The documentation is true: examples print what it says, names exist, links lead somewhere."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.harness.ports import lease_port
from tests.harness.processes import Server, start_server
from tests.packaging.distributions import ROOT
from tests.packaging.examples import examples, lasting, run, same
from vard_http.httpapi.routes import ENDPOINTS

DOCS = ROOT / "docs"
PACKAGE = ROOT / "vard_http"
PAGES = ("README.md", "docs/api.md", "docs/five-minutes.md", "docs/v3.md")
JSON = {"Content-Type": "application/json"}
ROOT_USER = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
CLOSED = (
    ("PUT", "/v2/auth/users/root", b'{"user":"root","password":"secret"}'),
    ("PUT", "/v2/auth/enable", None),
    (
        "PUT",
        "/v2/auth/roles/guest",
        b'{"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}',
    ),
)
"""What makes a member ask for a user: root's password is `secret`."""
REFERENCE = re.compile(r"`([\w/]+\.py):([\w.]+)`")


@pytest.mark.skipif(shutil.which("curl") is None, reason="the examples are curl's")
@pytest.mark.parametrize("page", PAGES)
def test_the_examples_of_a_page_print_what_it_says(page: str) -> None:
    text = (ROOT / page).read_text()
    with start_server("vard") as server:
        for example in examples(text):
            printed = run(example.command, server)
            told = f"{page}:{example.line + 1}: {example.command}\n{lasting(printed)}"
            assert same(example.answer, printed), told


def test_every_endpoint_has_an_example() -> None:
    commands = " ".join(one.command for one in examples((DOCS / "api.md").read_text()))
    paths = {path.decode() for path in (*ENDPOINTS, b"/v2/keys/", b"/v2/members/leader")}
    assert {path for path in paths if f":2379{path.rstrip('/')}" not in commands} == set()


def test_the_errors_of_the_api_have_the_statuses_of_the_contract() -> None:
    row = re.compile(r"^\| (\d{3}) \| (\d{3}) \|", re.MULTILINE)
    told, contract = (
        dict(row.findall((DOCS / page).read_text())) for page in ("api.md", "etcd-v2-contract.md")
    )
    assert len(told) >= 10
    assert told.items() <= contract.items()


def test_the_page_on_compatibility_names_each_rpc_of_etcd_3_4() -> None:
    contract = (DOCS / "etcd-v3-contract.md").read_text()
    table = contract.partition("\n### 2.1 Methods\n")[2].partition("\n### ")[0]
    services = re.findall(r"^\| `\w+pb\.(\w+)` \| (.*) \|$", table, re.MULTILINE)
    methods = {
        (service, method.split()[0])
        for service, listed in services
        for method in re.sub(r"\(.*?\)", "", listed).split(" · ")
        if not method.startswith("[")  # of a later version
    }
    assert len(methods) > 40
    page = (DOCS / "compatibility.md").read_text()
    rows = re.findall(r"^\| (\w+): ([\w, ]+) \|", page, re.MULTILINE)
    told = {(service, method) for service, listed in rows for method in listed.split(", ")}
    assert told == methods | {("Health", "Check")}


def test_what_is_open_without_a_user_is_what_the_page_on_security_says() -> None:
    text = (DOCS / "security.md").read_text()
    listed = re.search(r"^\| (.*) \| open, as in etcd \| open, as in etcd \|$", text, re.MULTILINE)
    assert listed is not None
    with start_server("vard") as server:
        with server.connect() as connection:
            for method, path, body in CLOSED:
                answer = connection.request(method, path, JSON | ROOT_USER, body)
                assert answer.status in (200, 201), answer
        answers = {path: _without_a_user(server, path) for path in map(bytes.decode, ENDPOINTS)}
    open_to_all = {path for path, status in answers.items() if status < 400}
    assert {path.rstrip("/") for path in open_to_all} == set(re.findall(r"`(/.*?)`", listed[1]))


@pytest.mark.skipif(shutil.which("openssl") is None, reason="certificates are openssl's")
def test_the_commands_for_tls_make_a_member_that_its_client_can_ask(tmp_path: Path) -> None:
    text = (DOCS / "security.md").read_text().partition("\n## TLS\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"(?:^    .*\n)+", text, re.MULTILINE)
    clients, peers = lease_port(), lease_port()
    for typed, here in (
        ("10.0.0.1", "127.0.0.1"),
        (":2379", f":{clients.port}"),
        (":2380", f":{peers.port}"),
        ("vard-http ", f"exec {sys.executable} -m vard_http "),
        ("curl ", "curl -sSf --retry 60 --retry-delay 1 --retry-all-errors "),
    ):
        blocks = [block.replace(typed, here) for block in blocks]
    certificates, member, client = blocks
    subprocess.run(["bash", "-ec", certificates], cwd=tmp_path, check=True, capture_output=True)
    with (tmp_path / "log").open("wb") as log:
        started = ["bash", "-c", member]
        process = subprocess.Popen(started, cwd=tmp_path, stdout=log, stderr=log)
    try:
        asked = subprocess.run(["bash", "-c", client], cwd=tmp_path, capture_output=True)
    finally:
        process.terminate()
        process.wait()
        clients.release()
        peers.release()
    assert asked.stdout == b'{"health":"true"}', (asked.stderr, (tmp_path / "log").read_text())


def _without_a_user(server: Server, path: str) -> int:
    method, body = ("PUT", b'{"Level":"INFO"}') if path == "/config/local/log" else ("GET", None)
    with server.connect() as connection:
        return connection.request(method, path, {}, body).status


@cache
def names_in(file: str) -> frozenset[str]:
    """What a module defines: `function`, `Class`, `Class.method`."""
    found = set()
    for node in ast.parse((PACKAGE / file).read_text()).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            found.add(node.name)
        if isinstance(node, ast.ClassDef):
            inside = (one for one in node.body if isinstance(one, ast.FunctionDef))
            found.update(f"{node.name}.{one.name}" for one in inside)
    return frozenset(found)


def test_the_code_that_the_tour_of_raft_points_to_is_there() -> None:
    references = REFERENCE.findall((DOCS / "raft-tour.md").read_text())
    assert len(references) > 50
    assert [f"{file}:{name}" for file, name in references if name not in names_in(file)] == []


def test_the_files_that_the_tour_of_raft_names_are_there() -> None:
    text = (DOCS / "raft-tour.md").read_text()
    files = set(re.findall(r"`(\w+/[\w/]+\.py)`", text))
    assert {file for file in files if not (PACKAGE / file).exists()} == set()
    modules = {f"raft/{path.name}" for path in (PACKAGE / "raft").glob("[a-z]*.py")}
    assert {module for module in modules if module not in text} == set()


@pytest.mark.parametrize(
    "identity", ["[user]\nname = a\nemail = a@b", "[user]\nuseConfigOnly = true"]
)
def test_the_first_change_can_be_typed_and_taken_back(identity: str, tmp_path: Path) -> None:
    text = (ROOT / "CONTRIBUTING.md").read_text()
    section = text.partition("\n## A first change\n")[2].partition("\n## ")[0]
    typed = re.findall(r"^    (?!make |\.venv/)(.*\n)", section, re.MULTILINE)
    patched = re.findall(r"^    --- a/(.*)$", section, re.MULTILINE)
    assert len(patched) == 4
    clone = tmp_path / "clone"
    for name in patched:
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, clone / name)
    (tmp_path / "gitconfig").write_text(f"[user]\n{identity}\n")

    def shell(script: str) -> str:
        config = {"GIT_CONFIG_GLOBAL": str(tmp_path / "gitconfig"), "GIT_CONFIG_NOSYSTEM": "1"}
        command, variables = ("sh", "-c", script), os.environ | config
        done = subprocess.run(command, cwd=clone, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    shell("git init -q -b main && git add . && git -c user.name=a -c user.email=a@b commit -qm 1")
    before = shell("git log --all --format=%H%D")
    shell("".join(typed).replace("<<'END'", "<<'END' || exit 1"))
    assert shell("git status --porcelain; git log --all --format=%H%D") == before


@pytest.mark.parametrize("page", ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"])
def test_the_links_of_a_page_beside_the_site_lead_to_files(page: str) -> None:
    links = re.findall(r"\]\((?!https?:)([^)#]+)", (ROOT / page).read_text())
    assert [link for link in links if not (ROOT / link).exists()] == []
