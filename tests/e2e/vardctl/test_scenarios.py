"""Tests that type the everyday tasks from scenarios.py into a real terminal (tmux)."""

import re
import shutil

import pytest

from tests.e2e.vardctl.scenarios import run_scenario

pytestmark = [
    pytest.mark.skipif(shutil.which("tmux") is None, reason="tmux is not installed"),
    pytest.mark.ci,
]


def test_dead_member_is_named_with_advice() -> None:
    with run_scenario("check") as (terminal, (status, checked)):
        (dead,) = set(re.findall(r"(n\d)\b.*unreachable", status))
        output = " ".join(checked.split())
        assert re.search(f"{dead}:? unreachable", output)
        assert "the next failure stops all writes" in output
        assert "Start it, or check its process" in output
        assert int(terminal.type("echo $?")) > 0


def test_setting_is_found_and_changed() -> None:
    with run_scenario("edit") as (_, (found, edited, now)):
        assert found.splitlines() == [
            "v2  /shop/web/limits.yaml = timeout_ms: 800",
            "v2  /shop/web/timeout = 5",
        ]
        assert re.fullmatch(r"/shop/web/timeout: written, index \d+", edited)
        assert now == "45"


def test_author_of_a_change_is_shown_and_the_old_value_restored() -> None:
    with run_scenario("history") as (terminal, (misspelt, history, restored)):
        assert "Did you mean history?" in misspelt
        _, bobs, anns = history.splitlines()
        assert re.search(r" bob@\S+ +set +5$", bobs)
        assert re.search(r" ann@\S+ +set +30$", anns)
        assert restored.endswith("1 key restored")
        assert terminal.type("vardctl get /shop/web/timeout") == "30"
