"""Replays the exchanges recorded from etcd 3.7.1 against a member that claims that version."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import ExitStack

import pytest

from tests.conformance.v3golden import TODAY_GOLDEN_FILE, Replay, load
from tests.harness.ports import lease_port
from tests.harness.processes import start_server

pytestmark = pytest.mark.smoke

RECORDED_LEARNER_PORTS = (14990, 14991)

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
    text = json.dumps(load(TODAY_GOLDEN_FILE)[name])
    with ExitStack() as stack:
        # The member connects to the learners that a scenario adds, so their ports must be ours.
        for port in RECORDED_LEARNER_PORTS:
            lease = lease_port()
            stack.callback(lease.release)
            text = text.replace(f"127.0.0.1:{port}", f"127.0.0.1:{lease.port}")
        steps = tuple(json.loads(text))
        flags = ["--claim-version=3.7.1", *steps[0]["flags"]]
        server = stack.enter_context(start_server("vard", flags))
        assert Replay(server, steps).run(DEPARTURES.get(name, {})) == []
