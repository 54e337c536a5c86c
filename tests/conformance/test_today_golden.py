"""Replays the exchanges recorded from etcd 3.7.1 against a member that claims that version."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from tests.conformance.v3golden import TODAY_GOLDEN_FILE, Replay, load
from tests.harness.processes import start_server

pytestmark = pytest.mark.smoke

DEPARTURES: Mapping[str, Mapping[int, str]] = {
    "gone": {0: "/config/local/log stays under every claim"},
    "watch-changes": dict.fromkeys((6, 9), "a progress request always gets a response"),
    "downgrade": dict.fromkeys((6, 7), "there is no version to downgrade to"),
    "auth-hashed": {
        10: "a password of more than 72 bytes is accepted",
        **dict.fromkeys((21, 22), "UserAdd uses a given hash instead of the empty password"),
        29: "as in 3.4, UserChangePassword without a password sets the empty one",
    },
    "range-changes": {6: "as in 3.4, keys_only keeps the lease"},
}
"""Lists the steps that are skipped because vard_http differs on purpose, with the reason."""


@pytest.mark.parametrize("name", load(TODAY_GOLDEN_FILE))
def test_vard_responds_as_recorded(name: str) -> None:
    steps = load(TODAY_GOLDEN_FILE)[name]
    with start_server("vard", ["--claim-version=3.7.1", *steps[0]["flags"]]) as server:
        assert Replay(server, steps).run(DEPARTURES.get(name, {})) == []
