"""Starts on the directories of standbys of earlier releases."""

from contextlib import contextmanager

import pytest

from tests.harness.clients.v3 import put
from tests.harness.servers.processes import Endpoint, Server
from tests.harness.servers.standby import await_equal, await_status, succeeds, url_of
from tests.harness.servers.stored_data import give_data, unpacked

pytestmark = pytest.mark.etcd


@contextmanager
def stored_pair(name, client_port=None):
    """Yields an etcd and its standby. Neither has been started."""
    with (
        unpacked(name) as (directory, facts),
        Server("etcd", Endpoint("etcd", facts["peer port"], client_port)) as etcd,
        Server("vard", extra_flags=[f"--standby-of={url_of(etcd)}"]) as standby,
    ):
        give_data(etcd, directory)
        give_data(standby, directory)
        yield etcd, standby


@pytest.mark.parametrize("version", ["0.8.0", "0.12.0"])
def test_an_upgraded_standby_follows_and_can_take_over(version):
    with stored_pair(f"{version}-standby") as (etcd, standby):
        etcd.start()
        standby.start()
        put(etcd, "k", "v")
        await_equal(etcd, standby)
        succeeds(standby, "standby", "takeover", "--dry-run", "--discard-v2")


def test_a_takeover_that_0_8_began_can_be_finished():
    # The standby has recorded this port of etcd, and aborts a takeover if the members change.
    with stored_pair("0.8.0-standby-drained", client_port=27977) as (etcd, standby):
        etcd.start()
        standby.start()
        await_status(standby, state="drained")
        assert "promoted" in succeeds(
            standby, "standby", "takeover", "--yes", "--stop-source", f"kill -9 {etcd.pid}"
        )
