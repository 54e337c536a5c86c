"""Checks, without a server, how the v3 `Client.keep` recovers from a lost lease."""

import contextlib
import json

import pytest

from tests.harness.in_process.client_steps import RESET, drive, make_response
from vard_http.client.transport.exchange import Attempt, Listen, Outcome
from vard_http.client.v3 import Client

pytestmark = pytest.mark.ci


def test_a_failed_rewrite_is_retried_at_the_next_refresh() -> None:
    keepalive = Client("http://a:1").keep("/k", "v", ttl=9)
    granted: list[int] = []
    methods: list[str] = []
    puts: list[Outcome] = [
        RESET,
        make_response(200, {"succeeded": True, "header": {"revision": "5"}}),
    ]

    class StopRefreshing(Exception):
        pass

    def respond(step: Attempt | Listen) -> Outcome:
        assert isinstance(step, Attempt)
        message = json.loads(step.request.body or b"")
        if "request_range" in message.get("success", [{}])[0]:  # A refresh also reads the key.
            return make_response(200, {"responses": [{"response_range": {}}]})
        methods.append(step.request.target.removeprefix("/v3/"))
        if methods[-1] == "lease/grant":
            granted.append(message["ID"])
            return make_response(200, {"ID": str(message["ID"])})
        if methods[-1] == "kv/range":
            return make_response(200, {"header": {"revision": "4"}})
        if methods[-1] == "kv/txn":
            return puts.pop(0)
        if not puts:
            assert message["ID"] == granted[-1]  # the lease with which the key was written
            raise StopRefreshing
        return make_response(200, {"result": {"ID": str(message["ID"])}})

    with contextlib.suppress(StopRefreshing):
        drive(keepalive._refresh_forever(), respond)
    write = ["kv/range", "lease/grant", "kv/txn"]
    assert methods == ["lease/keepalive", *write, "lease/keepalive", *write, "lease/keepalive"]
