"""`vardctl context`, and the precedence of contexts, variables and flags."""

import json
from pathlib import Path

import pytest

from tests.harness.clients.vardctl import RunResult, run_with_environment

pytestmark = pytest.mark.ci

OTHER = "http://other:1"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Returns a configuration directory with the contexts `prod` (the default) and `spare`."""
    saved = ["--endpoints", "prod:1", "--ca-file", "ca.pem", "-u", "ann:secret", "context", "save"]
    for arguments in ([*saved, "prod"], ["context", "save", "spare"], ["context", "use", "prod"]):
        assert vardctl(tmp_path, *arguments) == RunResult(0, "", "")
    return tmp_path


def vardctl(home: Path, *arguments: str, **environ: str) -> RunResult:
    return run_with_environment(arguments, {"XDG_CONFIG_HOME": str(home), **environ})


def effective_endpoints(home: Path, *arguments: str, **environ: str) -> str:
    """Returns the endpoints that a command would use, by saving them as a new context."""
    assert vardctl(home, *arguments, "context", "save", "probe", **environ).status == 0
    saved = json.loads((home / "vardctl" / "contexts.json").read_text())["kept"]["probe"]
    return str(saved["endpoints"])


def test_context_saves_the_cluster_but_not_the_password(home: Path) -> None:
    listed = vardctl(home, "context", "list").out.splitlines()
    assert listed == [
        "* prod  prod:1  as ann",
        "  spare  http://127.0.0.1:2379,http://127.0.0.1:4001",
    ]
    text = (home / "vardctl" / "contexts.json").read_text()
    assert "secret" not in text
    assert str(Path("ca.pem").absolute()) in text


@pytest.mark.parametrize(
    ("arguments", "environ", "endpoints"),
    [
        ([], {}, "prod:1"),
        ([], {"ETCDCTL_ENDPOINTS": OTHER}, OTHER),
        (["--endpoints", OTHER], {}, OTHER),
        (["--context", "prod"], {"ETCDCTL_ENDPOINTS": OTHER}, "prod:1"),
        (["--context", "prod", "--endpoints", OTHER], {}, OTHER),
        ([], {"VARDCTL_CONTEXT": "prod", "VARDCTL_ENDPOINTS": OTHER}, "prod:1"),
    ],
)
def test_named_context_overrides_variables_but_the_default_context_does_not(
    home: Path, arguments: list[str], environ: dict[str, str], endpoints: str
) -> None:
    assert effective_endpoints(home, *arguments, **environ) == endpoints


def test_removed_context_is_no_longer_the_default(home: Path) -> None:
    vardctl(home, "context", "remove", "prod")
    assert vardctl(home, "context", "list").out.startswith("  spare")
    result = vardctl(home, "--context", "prod", "get", "x")
    assert (result.status, result.err) == (
        1,
        "Error:  unknown context prod; known contexts: spare\n",
    )


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_the_file_may_be_written_by_hand_on_windows(home: Path, encoding: str) -> None:
    text = '{"kept": {"é": {"endpoints": "a:1"}}, "in_use": "é"}\r\n'
    (home / "vardctl" / "contexts.json").write_text(text, encoding)
    assert vardctl(home, "context", "list") == RunResult(0, "* é  a:1\n", "")


@pytest.mark.parametrize(
    ("saved", "reason"),
    [('{"ca-file": "c"}', "ca-file"), ('{"endpoints": ["a:1"]}', "endpoints"), ("1", "object")],
)
def test_an_invalid_context_is_reported(home: Path, saved: str, reason: str) -> None:
    (home / "vardctl" / "contexts.json").write_text(f'{{"kept": {{"a": {saved}}}}}')
    result = vardctl(home, "context", "list")
    assert result.status == 1
    assert "contexts.json" in result.err
    assert reason in result.err


def test_a_password_in_an_endpoint_is_neither_saved_nor_shown(tmp_path) -> None:
    arguments = ["--endpoints", "http://root:secret@127.0.0.1:1", "context", "save", "a"]
    result = run_with_environment(arguments, {"XDG_CONFIG_HOME": str(tmp_path)})
    assert (result.status, list(tmp_path.rglob("*.json"))) == (1, [])
    assert "--user" in result.err
    assert "secret" not in result.err
