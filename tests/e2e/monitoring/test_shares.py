"""One client tries to use up each budget. It must be named, and another must still be served."""

import asyncio
import itertools
import json
from base64 import b64encode
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from unittest import mock

import pytest

from tests.e2e.monitoring.greedy_client import (
    GREEDY,
    WATCH,
    be_greedy,
    connect,
    needs_second_address,
    post,
)
from tests.harness.clients.reports import send, v3_client
from tests.harness.paths import DOCS
from tests.harness.waiting import wait_until
from vard_http._api.common.accounting.model import HIDDEN
from vard_http._listener.fairness import shares
from vard_http._listener.fairness.shares import Budget, SharePolicy, Shares
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http.embed import Server

pytestmark = pytest.mark.ci


def exchange(server, request):
    """Returns the status and the first part of the body. A v2 watch has none."""
    with connect(server, "127.0.0.1") as connection:
        connection.request(*request)
        with connection.getresponse() as response:
            return response.status, b"" if request == V2_WATCH else response.read1(1000)


def fill(server):
    """Stores more than the kernel buffers for a client that does not read."""
    with v3_client(server) as client:
        for number in range(12):
            client.put(f"k{number}", "v" * 1_000_000)


def enable_auth(server):
    for request in (
        post("auth/user/add", name="root", password="secret"),
        post("auth/user/grant", user="root", role="root"),
        post("auth/enable"),
    ):
        assert exchange(server, request)[0] == 200


@dataclass
class Case:
    greedy: list
    """Each request has a connection of its own, which is never read."""
    modest: tuple
    settings: dict = field(default_factory=dict)
    patches: dict = field(default_factory=dict)
    prepare: Callable = lambda server: None


VERSION = ("GET", "/version")
V2_WATCH = ("GET", "/v2/keys/k?wait=true")
SORTED = post("kv/range", key="AA==", range_end="AA==", sort_target="VALUE", sort_order="ASCEND")
SNAPSHOT = post("maintenance/snapshot")
HISTORY = ("POST", "/vard/history", json.dumps({"key": "aw==", "api": 3}))
UNFINISHED = ("POST", "/v3/kv/put", " " * 900_000, {"Content-Length": "1000000"})

CASES = {
    Budget.CONNECTIONS: Case([VERSION] * 70, VERSION, {"max_connections": 64}),
    Budget.BUFFERS: Case(
        [UNFINISHED] * 12,
        post("kv/put", key="aw==", value=b64encode(bytes(100_000)).decode()),
        {"max_client_buffer_bytes": 16 << 20},
    ),
    Budget.READ_MEMORY: Case(
        [SORTED] * 3, SORTED, {"max_read_memory_bytes": 2 << 20}, prepare=fill
    ),
    Budget.V3_WATCHES: Case([WATCH] * 40, WATCH, {"max_watch_bytes": 32 << 10}),
    Budget.V2_WATCHES: Case([V2_WATCH] * 40, V2_WATCH, {"max_watchers": 32}),
    Budget.LEASE_QUERIES: Case(
        [post("lease/keepalive", times=40, ID=1)],
        post("lease/keepalive", ID=1),
        patches={
            "_api.v3.leases.lease_forwarding.MAX_PENDING_QUERIES": 32,
            # Queries pile up only while the leader is slow.
            "_listener.fairness.shares.Shares.give_back": lambda *_: None,
        },
    ),
    Budget.PASSWORD_CHECKS: Case(
        [post("auth/authenticate", name="root", password=str(number)) for number in range(30)],
        post("auth/authenticate", name="root", password="secret"),
        {"bcrypt_cost": 10},
        {"_api.common.passwords.MAX_QUEUED_CHECKS": 8},
        enable_auth,
    ),
    Budget.SNAPSHOTS: Case([SNAPSHOT] * 5, SNAPSHOT, prepare=fill),
    Budget.HASHES: Case(
        [post("maintenance/hash")] * 5,
        post("maintenance/hashkv"),
        patches={
            "_api.v3.services.etcd_database.EtcdDatabase.checksums": lambda _: itertools.repeat(
                Pause.SLICE
            )
        },
    ),
    Budget.JSON_CALLS: Case([WATCH] * 10, WATCH, {"max_concurrent_streams": 8}),
    Budget.SCANS: Case(
        [HISTORY] * 30,
        HISTORY,
        patches={"_history.endpoint.flush_history": lambda _: asyncio.sleep(0.2, True)},
    ),
}


@needs_second_address
@pytest.mark.parametrize("budget", Budget)
def test_no_client_can_use_up_a_budget(budget, monkeypatch):
    case = CASES[budget]
    for name, value in case.patches.items():
        monkeypatch.setattr(f"vard_http.{name}", value)
    monkeypatch.setattr(shares, "log", mock.Mock())
    shown = HIDDEN if case.prepare is enable_auth else GREEDY
    sample = f'vard_client_share_reached{{address="{shown}",budget="{budget}"}} 1'
    with Server(**case.settings) as server:
        case.prepare(server)
        with be_greedy(server, case.greedy):
            wait_until(lambda: sample in send(server, "GET", "/metrics")[1].decode())
            status, body = exchange(server, case.modest)
    assert status == 200
    assert b"too many" not in body
    first, *others = shares.log.warning.call_args_list
    assert first == mock.call(mock.ANY, budget=budget, address=GREEDY)
    # The second client's read exceeds that budget too, which a late greedy request can notice.
    assert not others or budget is Budget.READ_MEMORY


@needs_second_address
def test_without_fairness_one_client_gets_a_whole_budget():
    case = CASES[Budget.V3_WATCHES]
    with Server(**case.settings, enable_fairness=False) as server, be_greedy(server, case.greedy):
        wait_until(lambda: GREEDY in send(server, "GET", "/metrics")[1].decode())
        assert b"too many watches" in exchange(server, WATCH)[1]


@needs_second_address
@pytest.mark.parametrize("limit", [1, 3, 4, 100])
def test_one_client_may_use_all_json_calls_and_another_is_still_served(limit):
    read = post("kv/range", key="aw==")
    with Server(max_concurrent_streams=limit) as server, ExitStack() as stack:

        def start(request):
            connection = stack.enter_context(connect(server, GREEDY))
            connection.request(*request)
            return stack.enter_context(connection.getresponse())

        for _ in range(limit - 1):
            assert b"created" in start(WATCH).readline()
        assert b"header" in start(read).read()
        assert b"created" in start(WATCH).readline()
        assert exchange(server, read)[0] == 200


def test_a_connection_leaves_room_for_others_of_its_address():
    watches = Shares(Budget.V3_WATCHES, 1600, SharePolicy(is_enabled=True))
    taken = [
        sum(watches.take(peer[0], 1, peer) for _ in range(2000)) for peer in ("a1", "a2", "b1")
    ]
    assert taken == [1400, 100, 88]


def test_the_manual_lists_every_budget():
    page = (DOCS / "reference/limits.md").read_text()
    assert [budget for budget in Budget if f"| `{budget}` |" not in page] == []
