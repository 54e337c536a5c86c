"""Tests that replay KV and Txn requests against the store and compare with etcd 3.4.23.

The expected responses are the golden records of tests/e2e/conformance. No server is involved.
"""

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.harness.clients.v3_golden import Step, load
from tests.harness.clients.v3_messages import expand, types_of
from tests.harness.in_process.v3_outcomes import finished
from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._api.v3.services.catalog import PATHS
from vard_http._protobuf.jsonpb import from_json, read_value, to_json
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.store import MvccStore

NEED_THE_SERVER = {"kv-size", "kv-size-flag", "txn-limits-flag"}
SCENARIOS = [name for name in load() if name.startswith(("kv-", "txn-", "k8s-"))]


def _unchecked(_: Any) -> None:
    """Accepts a request that is not validated before it is applied."""


HANDLERS: dict[str, tuple[Callable[[Any], None], Callable[[MvccStore, Any], Message | None]]] = {
    "etcdserverpb.KV/Range": (validation.check_range, MvccStore.range),
    "etcdserverpb.KV/Put": (validation.check_put, MvccStore.put),
    "etcdserverpb.KV/DeleteRange": (validation.check_delete, MvccStore.delete_range),
    "etcdserverpb.KV/Txn": (validation.check_txn, MvccStore.txn),
    "etcdserverpb.KV/Compact": (_unchecked, MvccStore.compact),
    "etcdserverpb.Lease/LeaseGrant": (_unchecked, MvccStore.grant),
    "etcdserverpb.Lease/LeaseRevoke": (_unchecked, MvccStore.revoke),
}


@pytest.mark.parametrize("name", sorted(set(SCENARIOS) - NEED_THE_SERVER))
def test_the_store_responds_as_etcd_did(name: str) -> None:
    store = MvccStore(MemoryRows())
    for step in load()[name]:
        method, message = _call(step)
        if method in HANDLERS:
            assert _response(store, method, message) == _expected(step["response"]), step["step"]


def _call(step: Step) -> tuple[str, Any]:
    """Returns the method and the message of a step, whether it used gRPC or the JSON gateway."""
    request = step["request"]
    if step["via"] == "grpc":
        return request.get("method", ""), expand(request.get("message"))
    return PATHS.get(request["path"].removeprefix("/v3/"), ""), json.loads(request["body"] or "{}")


def _response(store: MvccStore, method: str, message: Any) -> object:
    check, execute = HANDLERS[method]
    request = from_json(types_of(method)[0], read_value(json.dumps(message))[0])
    try:
        check(request)
        response = finished(execute(store, request))
        assert response is not None
        return json.loads(to_json(response))
    except StatusError as error:
        return error.code, error.text


def _expected(response: Any) -> object:
    """Returns the recorded response, with only the revision in its header, as the store does."""
    if "status" in response:
        message = json.loads(response["body"])
        if response["status"] != 200:
            return message["code"], message["error"]
    elif response["code"]:
        return response["code"], response["details"]
    else:
        message = response["message"]
    return {**message, "header": {"revision": message["header"]["revision"]}}
