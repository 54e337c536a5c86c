"""Replays the exchanges recorded from etcd 3.7.1 against a member that claims that version."""

import json
from contextlib import ExitStack

import pytest

from tests.e2e.conformance.departures import TODAY_DEPARTURES
from tests.harness.clients.v3_golden import TODAY_GOLDEN_FILE, Replay, load
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.smoke

RECORDED_LEARNER_PORTS = (14990, 14991)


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
        assert Replay(server, steps).run(TODAY_DEPARTURES.get(name, {})) == []
