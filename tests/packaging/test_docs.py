"""The documentation is true: examples print what it says, names exist, links lead somewhere."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.ports import lease_port
from tests.harness.processes import Server, start_server
from tests.packaging.distributions import ROOT
from tests.packaging.examples import find_examples, normalize, output_matches, run_example
from vard_http.httpapi.routes import ENDPOINTS

DOCS = ROOT / "docs"
PAGES = ("README.md", "docs/api.md", "docs/five-minutes.md", "docs/v3.md")
INTERNALS = tuple(
    f"docs/{name}.md" for name in ("architecture", "raft", "raft-tour", "v3-store", "verification")
)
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


@pytest.mark.skipif(shutil.which("curl") is None, reason="the examples are curl's")
@pytest.mark.parametrize("page", PAGES)
def test_the_examples_of_a_page_print_what_it_says(page: str) -> None:
    text = (ROOT / page).read_text()
    with start_server("vard") as server:
        for example in find_examples(text):
            output = run_example(example, server)
            report = f"{page}:{example.start + 1}: {example.command}\n{normalize(output)}"
            assert output_matches(example.output, output), report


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


@pytest.mark.smoke
@pytest.mark.parametrize("page", ["CONTRIBUTING.md", *INTERNALS])
def test_source_files_named_in_a_page_exist(page: str) -> None:
    paths = set(re.findall(r"`(\w+/[\w/]+\.py)[`:]", (ROOT / page).read_text()))
    roots = (ROOT, ROOT / "vard_http", ROOT / "tests")
    assert {path for path in paths if not any((root / path).exists() for root in roots)} == set()


@pytest.mark.smoke
@pytest.mark.parametrize("page", ["README.md", "CHANGELOG.md", "CONTRIBUTING.md"])
def test_the_links_of_a_page_beside_the_site_lead_to_files(page: str) -> None:
    links = re.findall(r"\]\((?!https?:)([^)#]+)", (ROOT / page).read_text())
    assert [link for link in links if not (ROOT / link).exists()] == []
