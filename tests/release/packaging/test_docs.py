"""Checks that the examples in the docs work, and that the files that docs and source name exist."""

import ast
import re
import shutil
import subprocess
from functools import cache

import pytest

from tests.harness.clients.vardctl import run_with_environment
from tests.harness.paths import DOCS, ROOT
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.release.packaging.examples import find_examples, normalize, output_matches, run_example
from vard_http._server.routes import PROCESS_ROUTES, REPLICA_ROUTES, V2_AUTH_ROUTES, V2_ROUTES

PAGES = (
    "README.md",
    "docs/reference/api.md",
    "docs/reference/v2-keys.md",
    "docs/start/quickstart.md",
)
INTERNALS = tuple(
    f"docs/internals/{name}.md"
    for name in (
        "architecture",
        "backups",
        "leadership",
        "raft",
        "raft-tour",
        "standby",
        "v3-store",
        "verification",
    )
)
JSON = {"Content-Type": "application/json"}
ROOT_USER = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
ENABLE_AUTH = (
    ("PUT", "/v2/auth/users/root", b'{"user":"root","password":"secret"}'),
    ("PUT", "/v2/auth/enable", None),
    (
        "PUT",
        "/v2/auth/roles/guest",
        b'{"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}',
    ),
)
"""These requests enable v2 authentication and revoke the guest's permissions."""


@pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl")
@pytest.mark.parametrize("page", PAGES)
def test_the_examples_of_a_page_print_the_documented_output(page: str) -> None:
    text = (ROOT / page).read_text()
    with start_server("vard") as server:
        for example in find_examples(text):
            output = run_example(example, server)
            report = f"{page}:{example.start + 1}: {example.command}\n{normalize(output)}"
            assert output_matches(example.output, output), report


@pytest.mark.ci
@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="needs etcdctl")
def test_the_readme_writes_deletes_and_restores_a_key() -> None:
    text = (ROOT / "README.md").read_text()
    put, delete = re.findall(r"(?:\$ |`)etcdctl ([\w ]+)", text)
    (undo,) = re.findall(r"`.venv/bin/vardctl (undo .*?)`", text)
    with start_server("vard") as server:
        endpoints = ["--endpoints", server.endpoint.client_url]

        def etcdctl(line: str) -> str:
            timeouts = [f"--{name}-timeout={TIMEOUT_SECONDS}s" for name in ("dial", "command")]
            command = ["etcdctl", *endpoints, *timeouts, *line.split()]
            return subprocess.check_output(command, text=True)

        assert etcdctl(put) == "OK\n"
        assert etcdctl(delete) == "1\n"
        assert run_with_environment([*endpoints, *undo.split()], {}).status == 0
        assert etcdctl("get greeting") == "greeting\nhello\n"


@pytest.mark.ci
def test_only_the_documented_endpoints_are_open_without_credentials() -> None:
    text = (DOCS / "reference/security.md").read_text()
    listed = re.search(r"^It can read (.*)$", text, re.MULTILINE)
    assert listed is not None
    with start_server("vard") as server:
        with server.connect() as connection:
            for method, path, body in ENABLE_AUTH:
                response = connection.request(method, path, JSON | ROOT_USER, body)
                assert response.status in (200, 201), response
        routes = (*V2_ROUTES, *V2_AUTH_ROUTES, *PROCESS_ROUTES, *REPLICA_ROUTES)
        paths = {route.base for route in routes} - {"/v2/keys"}  # The guest role decides on keys.
        statuses = {path: _without_a_user(server, path) for path in paths}
    open_to_all = {path for path, status in statuses.items() if status < 400}
    # The page lists the probes without the paths of their single checks.
    assert {re.sub(r"^(/livez|/readyz)/.*", r"\1", path) for path in open_to_all} == set(
        re.findall(r"`(/.*?)`", listed[1])
    )


def _without_a_user(server: Server, path: str) -> int:
    method, body = ("PUT", b'{"Level":"INFO"}') if path == "/config/local/log" else ("GET", None)
    with server.connect() as connection:
        return connection.request(method, path, {}, body).status


@pytest.mark.smoke
@pytest.mark.parametrize("page", ["CONTRIBUTING.md", *INTERNALS])
def test_source_files_named_in_a_page_exist(page: str) -> None:
    paths = set(re.findall(r"`(\w+/[\w/]+\.py)[`:]", (ROOT / page).read_text()))
    assert paths - _citable_paths() == set()


@pytest.mark.smoke
@pytest.mark.parametrize("folder", ["vard_http", "loadtest"])
def test_files_named_in_the_source_exist(folder: str) -> None:
    citation = re.compile(r"(?<![\w./-])(?:[\w/]+\.py|docs/[\w/-]+\.md)\b")
    missing = {
        (str(file.relative_to(ROOT)), path)
        for pattern in ("*.py", "*.js", "*.go")
        for file in (ROOT / folder).rglob(pattern)
        for path in citation.findall(file.read_text())
        if path not in _citable_paths()
    }
    assert missing == set()


@cache
def _citable_paths() -> set[str]:
    """Returns the paths of all modules and pages, also without their leading folders."""
    folders = ("vard_http", "tests", "loadtest", "scripts")
    modules = (file for folder in folders for file in (ROOT / folder).rglob("*.py"))
    paths = [file.relative_to(ROOT).parts for file in (*modules, *DOCS.rglob("*.md"))]
    return {"/".join(parts[start:]) for parts in paths for start in range(len(parts))}


@pytest.mark.smoke
@pytest.mark.parametrize("page", INTERNALS)
def test_the_definitions_that_a_page_cites_exist(page: str) -> None:
    cited = re.findall(r"`([\w/]+\.py):([\w.]+)`", (ROOT / page).read_text())
    assert [(path, name) for path, name in cited if not _is_defined(path, name)] == []


def _is_defined(path: str, dotted_name: str) -> bool:
    node = ast.parse((ROOT / "vard_http" / path).read_text())
    for name in dotted_name.split("."):
        node = next((each for each in node.body if getattr(each, "name", None) == name), None)
        if node is None:
            return False
    return True
