"""Checks that v3 log commands record their client and time, and obey alarms."""

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._protobuf.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmType,
    DeleteRangeRequest,
    PutRequest,
    PutResponse,
)
from vard_http._protobuf.protobuf import Message, encode
from vard_http._statemachine.mvcc.errors import CORRUPT, NO_SPACE, Status, StatusError
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.log.commands import (
    apply_command,
    encode_command,
    request_size,
)
from vard_http._statemachine.mvcc.store import MvccStore


def test_a_row_records_the_time_and_the_client_of_its_request() -> None:
    store = MvccStore(MemoryRows())
    put = PutRequest(key=b"a", value=b"1")
    body = encode_command(put, 1_700_000_000 * 10**9, "10.0.0.7:4711")
    assert request_size(body) == len(encode(put))
    assert isinstance(apply_command(store, body), PutResponse)
    (row,) = rows_since(store.revisions, 2)
    assert (row.at, row.by) == (1_700_000_000 * 10**9, "10.0.0.7:4711")


@pytest.mark.parametrize(
    ("alarm", "write", "error"),
    [
        (AlarmType.NOSPACE, PutRequest(key=b"a"), NO_SPACE),
        (AlarmType.CORRUPT, DeleteRangeRequest(key=b"a"), CORRUPT),
    ],
)
def test_an_alarm_rejects_the_entries_between_its_activation_and_deactivation(
    alarm: AlarmType, write: Message, error: Status
) -> None:
    """The log position decides on all members, whatever the proposing member knew."""
    store = MvccStore(MemoryRows())
    outcomes = []
    for action in (AlarmAction.ACTIVATE, AlarmAction.DEACTIVATE):
        apply_command(store, encode_command(AlarmRequest(action=action, alarm=alarm), 1, "me"))
        outcomes.append(apply_command(store, encode_command(write, 1, "me")))
    assert outcomes[0].status == error
    assert not isinstance(outcomes[1], StatusError)
