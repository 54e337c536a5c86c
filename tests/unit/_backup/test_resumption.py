"""Checks from where etcd's log is replayed, if its database is ahead of its consistent index."""

import pytest

from tests.harness.samples.etcd_files import Writer, put
from vard_http._backup.etcd.database import DatabaseSummary
from vard_http._backup.etcd.messages import InternalRequest
from vard_http._backup.etcd.resumption import find_resumption
from vard_http._backup.etcd.wal import read_wal, wal_files
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode

NOSPACE = pb.AlarmType.NOSPACE
RAISE = encode(InternalRequest(alarm=pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 7, NOSPACE)))
DISARM = encode(InternalRequest(alarm=pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, 7, NOSPACE)))
PUT = encode(InternalRequest(put=pb.PutRequest(b"k", lease=5)))
GRANT = encode(InternalRequest(lease_grant=pb.LeaseGrantRequest(60, 5)))
RESTART = put(f3=b"/0/members/7/attributes")

RAISED = {"alarms": frozenset({(NOSPACE, 7)})}
GRANTED = {"leases": frozenset({5})}


def resumption(directory, entries, *, is_whole, **stored):
    """The first entry is the one of the consistent index."""
    writer = Writer(directory)
    for index, data in enumerate(entries, 1):
        writer.entry(index, data=data)
    log = read_wal(wal_files(directory)).log
    return find_resumption(log, DatabaseSummary(index=1, **stored), 7, is_whole=is_whole)


@pytest.mark.parametrize(
    ("entries", "stored", "index"),
    [
        ([RAISE, PUT, DISARM, PUT], {}, 3),
        ([RAISE, PUT, DISARM, PUT], RAISED, 1),
        ([PUT, PUT, RAISE, DISARM], {}, 1),
        ([PUT, PUT, GRANT, PUT], GRANTED, 3),
        ([GRANT, PUT, GRANT], GRANTED, 1),
    ],
)
def test_the_replay_resumes_where_the_database_first_agrees(tmp_path, entries, stored, index):
    found = resumption(tmp_path, entries, is_whole=True, **stored)
    assert (found.index, found.doubt) == (index, "")


def test_a_database_that_never_agrees_is_in_doubt(tmp_path):
    assert "the alarm NOSPACE" in resumption(tmp_path, [RAISE, PUT], is_whole=True).doubt


@pytest.mark.parametrize(
    ("entries", "stored", "is_in_doubt"),
    [
        ([PUT, PUT, DISARM], {}, True),
        ([PUT, PUT, GRANT], GRANTED, True),
        ([PUT, DISARM, PUT], {}, False),
        ([PUT, GRANT, PUT], GRANTED, False),
        ([PUT, PUT, DISARM, RESTART], {}, False),
        ([PUT, PUT, DISARM], {"version": "3.5.0"}, False),
    ],
)
def test_a_write_that_depends_on_the_time_before_the_log_is_in_doubt(
    tmp_path, entries, stored, is_in_doubt
):
    assert bool(resumption(tmp_path, entries, is_whole=False, **stored).doubt) == is_in_doubt
