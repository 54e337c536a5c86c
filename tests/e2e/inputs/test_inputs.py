"""Generated requests of every kind, with auth off and on. `make inputs` runs many more."""

from contextlib import closing
from random import Random

import pytest

from tests.e2e.inputs import machine
from tests.e2e.inputs.client import Client
from tests.e2e.inputs.output import read_reports, run_vardctl
from tests.e2e.inputs.system import System
from tests.e2e.inputs.values import LATIN_1, SET_TITLE, Values
from vard_http._protobuf.administration import MemberAddRequest
from vard_http._protobuf.messages import PutRequest


def test_requests_and_steps_in_a_generated_order():
    machine.run(1, examples=2, steps=6)


@pytest.fixture
def inputs():
    inputs = machine.Inputs()
    inputs.start(())
    yield inputs
    inputs.teardown()


def test_v2_lists_its_users_although_it_cannot_name_some_of_v3():
    with closing(System("--v2-data=v3:/legacy")) as system:
        for name in (LATIN_1, b".."):
            system.add_user(name)
        with system.root() as root:
            read_reports(root)


def test_every_awkward_peer_url_and_user_name_at_once():
    with closing(System("--max-learners=100")) as system:
        values = Values(Random(1), machine.HUGE_BYTES, system.closed_port)
        with system.root() as root:
            for address in values.addresses():
                request = MemberAddRequest([f"http://{address}"], isLearner=True)
                root.attempt("/etcdserverpb.Cluster/MemberAdd", request)
        assert system.spare_members()
        for user in machine.USERS:
            system.add_user(user)
            with Client(system.servers[0], user) as client:
                client.do("KV/Put", PutRequest(b"a"))
                client.attempt("/etcdserverpb.KV/Txn", values.large_txn())
        system.flush_rows()
        with system.root() as root:
            read_reports(root)
        run_vardctl(system.servers[0], on_terminal=False)
        system.check_members()


def test_what_every_request_leaves_survives_every_step(inputs):
    """A short generated run omits some steps, so this one has them all."""
    random = Random(1)
    for user in (b"root", LATIN_1, b"root", SET_TITLE):
        inputs.call_every_rpc(random, user)
        inputs.request_every_route(random, user)
        inputs.flush_rows()
        inputs.members_are_equal_and_report()
    inputs.run_vardctl(on_terminal=True, output_format="simple")
    assert inputs.system.send_snapshot()
    inputs.back_up_and_restore(as_etcd=True)
    inputs.compact()
    inputs.restart()
    inputs.back_up_and_restore(as_etcd=False)
    inputs.members_are_equal_and_report()
