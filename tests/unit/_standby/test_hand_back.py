import socket
from itertools import product

import pytest
from msgspec.structs import replace

from vard_http._dial.tls import Tls
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.hand_back.decision import Endpoint, Release, Side, Undo, decide
from vard_http._standby.hand_back.journal import Record, Step
from vard_http._standby.hand_back.members import Members
from vard_http._standby.source import Source
from vard_http._statemachine.mvcc.standby.state import SourceMember

FENCE = frozenset({(AlarmType.CORRUPT, 7)})
ALARMS = (frozenset(), FENCE, {(AlarmType.CORRUPT, 8)}, FENCE | {(AlarmType.NOSPACE, 1)})
MEMBERS = [SourceMember(id, "", (), ()) for id in (1, 2)]
ENDPOINTS = [Endpoint("url", side, "no quorum") for side in Side] + [
    Endpoint("url", side, "", cluster_id, member.id, alarms, MEMBERS)
    for side, cluster_id in ((Side.OLD, 1), (Side.ETCD, 1), (Side.ETCD, 2))
    for member, alarms in product(MEMBERS, ALARMS)
]


@pytest.mark.ci
def test_a_fence_is_removed_only_if_the_other_side_cannot_accept_writes():
    outcomes = set()
    for step, is_isolated, found in product(Step, (False, True), product(ENDPOINTS, repeat=3)):
        etcd_id = 2 if step in (Step.RELEASING, Step.DONE) else 0
        record = Record(
            step=step,
            fence=7,
            old_id=1,
            old_urls=(),
            etcd_urls=(),
            etcd_id=etcd_id,
            is_isolated=is_isolated,
            has_strict_fence=True,
        )
        decision = decide(record, found, prefers_undo=not is_isolated)
        outcomes.add(type(decision))
        etcd = [each for each in found if each.side is Side.ETCD and not each.error]
        if isinstance(decision, Undo):
            assert not etcd_id
            assert all(each.alarms for each in etcd)
        elif isinstance(decision, Release):
            assert step not in (Step.SAVING, Step.UNDOING)
            old = [each for each in found if each.side not in (Side.ETCD, Side.NOBODY)]
            of_0_12 = replace(record, has_strict_fence=False)
            unconfirmed = decide(of_0_12, found, prefers_undo=not is_isolated)
            assert isinstance(unconfirmed, Release) == bool(old)
            assert all(is_isolated and each.alarms >= FENCE for each in old)
            assert {each.member_id for each in decision.members} == {1, 2}
            assert {(each.cluster_id, each.alarms) for each in etcd} == {
                (etcd[0].cluster_id, FENCE)
            }
    assert len(outcomes) == 6


async def test_polling_the_members_loads_the_certificates_once_a_second(monkeypatch):
    loaded_at = []
    load = Tls.context

    def record_and_load(tls):
        loaded_at.append(seconds)
        return load(tls)

    monkeypatch.setattr(Tls, "context", record_and_load)
    monkeypatch.setattr("vard_http._standby.hand_back.members.now", lambda: seconds)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        url = f"https://127.0.0.1:{refusing.getsockname()[1]}"
        members = Members(Source([url], Tls(), "", ""))
        for poll in range(8):
            seconds = poll / 4
            assert [endpoint.side for endpoint in await members.survey()] == [Side.NOBODY]
    assert loaded_at == [0, 1]
