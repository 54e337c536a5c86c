"""`vardctl context`: which cluster is asked where contexts, variables and flags name some."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.ctl.in_process import RunResult, run_with_environment

PROD, OTHER = "http://prod:1", "http://other:1"


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """With the contexts `prod`, which is in use, and `spare`."""
    saved = ["--cluster", "prod:1", "--ca-file", "ca.pem", "-u", "ann:secret", "context", "save"]
    for arguments in ([*saved, "prod"], ["context", "save", "spare"], ["context", "use", "prod"]):
        assert vardctl(tmp_path, *arguments) == RunResult(0, "", "")
    return tmp_path


def vardctl(home: Path, *arguments: str, **environ: str) -> RunResult:
    return run_with_environment(arguments, {"XDG_CONFIG_HOME": str(home), **environ})


def asked(home: Path, *arguments: str, **environ: str) -> str:
    """The cluster that a command would ask, as the next context that is saved has it."""
    assert vardctl(home, *arguments, "context", "save", "asked", **environ).status == 0
    kept = json.loads((home / "vardctl" / "contexts.json").read_text())["kept"]["asked"]
    return str(kept["endpoints"])


def test_a_context_keeps_the_cluster_and_no_password(home: Path) -> None:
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
def test_a_named_context_is_before_variables_and_the_one_in_use_behind_them(
    home: Path, arguments: list[str], environ: dict[str, str], endpoints: str
) -> None:
    assert asked(home, *arguments, **environ) == endpoints


def test_one_that_is_removed_is_no_longer_in_use(home: Path) -> None:
    vardctl(home, "context", "remove", "prod")
    assert vardctl(home, "context", "list").out.startswith("  spare")
    gone = vardctl(home, "--context", "prod", "get", "x")
    assert (gone.status, gone.err) == (
        1,
        "Error:  there is no context prod; there are: spare\n",
    )
