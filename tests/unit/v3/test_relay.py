"""Questions about leases while there is no leader."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from vard_http.mvcc.errors import TOO_MANY_REQUESTS, StatusError
from vard_http.node import ServerReplica
from vard_http.raft import NOBODY
from vard_http.v3 import relay
from vard_http.v3.relay import Question, Relay


def _no_context() -> None:
    raise AssertionError("nobody is asked")


async def test_a_flood_of_keepalives_without_a_leader_is_refused_not_kept(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "MAX_WAITING", 5)
    node = SimpleNamespace(
        clock=SimpleNamespace(monotonic=lambda: 0.0),
        settings=SimpleNamespace(request_timeout=7.0),
        cluster=SimpleNamespace(members={}),
        leader=NOBODY,
    )
    asking = Relay(cast(ServerReplica, node), _no_context)  # type: ignore[arg-type]
    told: list[int | StatusError] = []
    for _ in range(7):
        asking.ask(Question(1, renew=True), told.append)
    assert [error.status for error in told] == [TOO_MANY_REQUESTS] * 2
    await asking.close()
