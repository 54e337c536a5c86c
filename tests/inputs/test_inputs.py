"""Generated requests of every kind, with auth off and on. `make inputs` runs many more."""

from contextlib import closing
from random import Random

import pytest

from tests.inputs import machine
from tests.inputs.output import read_reports
from tests.inputs.system import System
from tests.inputs.values import LATIN_1, SET_TITLE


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


def test_what_every_request_leaves_survives_every_step(inputs):
    """A short generated run omits some steps, so this one has them all."""
    random = Random(1)
    for user in (b"root", LATIN_1, b"root", SET_TITLE):
        inputs.call_every_rpc(random, user)
        inputs.request_every_route(random, user)
        inputs.flush_rows()
        inputs.members_are_equal_and_report()
    inputs.run_vardctl(on_terminal=True, output_format="simple")
    inputs.run_vardctl(on_terminal=False, output_format="simple")
    assert inputs.system.send_snapshot()
    inputs.back_up_and_restore(as_etcd=True)
    inputs.compact()
    inputs.restart()
    inputs.back_up_and_restore(as_etcd=False)
    inputs.members_are_equal_and_report()
