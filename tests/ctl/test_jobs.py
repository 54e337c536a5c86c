"""What people come for, typed in tmux by somebody who has read nothing (tests/ctl/jobs.py)."""

from __future__ import annotations

import os
import re
import shutil

import pytest

from tests.ctl.jobs import typed

pytestmark = pytest.mark.skipif(
    shutil.which("tmux") is None and not os.environ.get("CI"), reason="tmux is not installed"
)


def test_a_dead_member_is_named_with_what_to_do() -> None:
    with typed("well") as (terminal, (status, checked)):
        (dead,) = set(re.findall(r"(n\d)\b.*unreachable", status))
        told = " ".join(checked.split())
        assert re.search(f"{dead}:? unreachable", told)
        assert "the next loss stops all writes" in told
        assert "Start it, or look at its process" in told
        assert int(terminal.type("echo $?")) > 0


def test_one_setting_is_found_and_changed() -> None:
    with typed("change") as (_, (found, edited, now)):
        assert found.splitlines() == [
            "v2  /shop/web/limits.yaml = timeout_ms: 800",
            "v2  /shop/web/timeout = 5",
        ]
        assert re.fullmatch(r"/shop/web/timeout: written, index \d+", edited)
        assert now == "45"


def test_who_changed_it_is_told_and_the_old_value_put_back() -> None:
    with typed("who") as (terminal, (misspelt, history, restored)):
        assert "Did you mean history?" in misspelt
        _, bobs, anns = history.splitlines()
        assert re.search(r" bob@\S+ +set +5$", bobs)
        assert re.search(r" ann@\S+ +set +30$", anns)
        assert restored.endswith("1 key restored")
        assert terminal.type("vardctl get /shop/web/timeout") == "30"
