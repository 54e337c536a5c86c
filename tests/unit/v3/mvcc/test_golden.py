"""What etcd 3.4.23 answered to requests of keys and transactions, asked of the store itself."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.conformance.v3golden import Step, expand, load, types_of
from tests.unit.v3.mvcc.outcomes import finished
from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.v3.mvcc import validation
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.pb.jsonpb import from_json, read_value, to_json
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.json_gateway import PATHS

NEED_THE_SERVER = {"kv-size", "kv-size-flag", "txn-limits-flag"}
SCENARIOS = [name for name in load() if name.startswith(("kv-", "txn-", "k8s-"))]


def _unchecked(_: Any) -> None:
    """For requests whose fields are not looked at before they are applied."""


CARRIED_OUT: dict[str, tuple[Callable[[Any], None], Callable[[MvccStore, Any], Message | None]]] = {
    "etcdserverpb.KV/Range": (validation.check_range, MvccStore.range),
    "etcdserverpb.KV/Put": (validation.check_put, MvccStore.put),
    "etcdserverpb.KV/DeleteRange": (validation.check_delete, MvccStore.delete_range),
    "etcdserverpb.KV/Txn": (validation.check_txn, MvccStore.txn),
    "etcdserverpb.KV/Compact": (_unchecked, MvccStore.compact),
    "etcdserverpb.Lease/LeaseGrant": (_unchecked, MvccStore.grant),
    "etcdserverpb.Lease/LeaseRevoke": (_unchecked, MvccStore.revoke),
}


@pytest.mark.parametrize("name", sorted(set(SCENARIOS) - NEED_THE_SERVER))
def test_the_store_answers_as_recorded(name: str) -> None:
    store = MvccStore(MemoryRows())
    for step in load()[name]:
        method, message = _call(step)
        if method in CARRIED_OUT:
            assert _answer(store, method, message) == _expected(step["response"]), step["step"]


def _call(step: Step) -> tuple[str, Any]:
    """The method and the message of a step, whichever way it went."""
    request = step["request"]
    if step["via"] == "grpc":
        return request.get("method", ""), expand(request.get("message"))
    return PATHS.get(request["path"].removeprefix("/v3/"), ""), json.loads(request["body"] or "{}")


def _answer(store: MvccStore, method: str, message: Any) -> object:
    check, carry_out = CARRIED_OUT[method]
    request = from_json(types_of(method)[0], read_value(json.dumps(message))[0])
    try:
        check(request)
        answer = finished(carry_out(store, request))
        assert answer is not None
        return json.loads(to_json(answer))
    except StatusError as error:
        return error.code, error.text


def _expected(response: Any) -> object:
    """Of a header the store knows the revision only."""
    if "status" in response:
        message = json.loads(response["body"])
        if response["status"] != 200:
            return message["code"], message["error"]
    elif response["code"]:
        return response["code"], response["details"]
    else:
        message = response["message"]
    return {**message, "header": {"revision": message["header"]["revision"]}}
