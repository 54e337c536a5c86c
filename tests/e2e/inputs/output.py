"""Reads every report, the metrics and vardctl's output, all of which must cope with any data."""

import io
import json
from unittest import mock

from prometheus_client.parser import text_string_to_metric_families

from tests.e2e.inputs.client import PASSWORD
from tests.e2e.inputs.http_requests import REPORTS, HttpRequest
from tests.e2e.inputs.values import SET_TITLE, text
from tests.harness.clients import vardctl as in_process
from vard_http._vardctl.etcdctl_forms import json_alternative

_PAGES = (
    *("/debug/vars", "/ui/check", "/ui/figures", "/ui/status", "/ui/tree", "/ui/search?q=a"),
    *("/v2/auth/roles", "/v2/auth/users", "/v2/keys?recursive=true", "/v2/machines"),
    *("/v2/members", "/v2/stats/leader", "/v2/stats/self", "/v2/stats/store", "/vard/members"),
)

_REQUIRED_FIELDS = {"search": {"text": "a", "values": True}, "describe": {"keys": ["YQ=="]}}

_NAME = text(SET_TITLE)

_ABOUT_THE_CLUSTER = (
    *("status", "check", "cluster-health", "member list", "alarm list", "lease list"),
    *("top --once", "slow", "watchers", "du"),
)
_ABOUT_ACCOUNTS = ("user list", "role list", f"user get {_NAME}", f"role get {_NAME}")
_ABOUT_KEYS = ("ls -r", "tree", "find a", "history a", "diff a@1h", "dump", f"why a --user {_NAME}")

_MAY_FAIL = ("check", "cluster-health", "status", "user get", "role get", "history", "diff", "why")
"""These report an unhealthy cluster, or ask for something that need not exist."""


class _Terminal(io.TextIOWrapper):
    def __init__(self, content=b""):
        super().__init__(io.BytesIO(content), encoding="utf-8", write_through=True)

    def isatty(self):
        return True


def read_reports(root):
    requests = [HttpRequest("GET", path, {}) for path in _PAGES]
    for name in REPORTS:
        body = json.dumps(_REQUIRED_FIELDS.get(name, {})).encode()
        requests.append(HttpRequest("POST", f"/vard/{name}", {}, body))
    for request in requests:
        response = root.http(request)
        assert response.status == 200, (request, response.body[:300])
    metrics = root.http(HttpRequest("GET", "/metrics", {}))
    assert list(text_string_to_metric_families(metrics.body.decode()))


def run_vardctl(server, *, on_terminal, output_format="simple"):
    """A pipe gets keys and values unchanged, but the names of accounts are always escaped."""
    commands = [("--v3", command) for command in _ABOUT_THE_CLUSTER]
    for api in ("--v2", "--v3"):
        commands += [(api, command) for command in (*_ABOUT_ACCOUNTS, *_ABOUT_KEYS)]
    options = ["-u", f"root:{PASSWORD}", "--no-sync"]
    options += ["--timeout=60s", "--total-timeout=60s"]
    for api, command in commands:
        words = command.split(" ")
        if not json_alternative(["-o", output_format], words):
            words = ["-o", output_format, *words]
        with mock.patch.object(in_process, "_pipe", _Terminal if on_terminal else in_process._pipe):
            result = in_process.run(server, *options, api, *words)
        what = f"vardctl {api} {command!a}: {result.out[:500]!a} {result.err[:500]!a}"
        found_nothing = command.startswith("find") and not result.out
        assert not result.status or found_nothing or command.startswith(_MAY_FAIL), what
        assert "too large" not in result.out + result.err, what
        if command == "status":
            assert all(name in result.out for name in ("n1", "n2", "n3")), what
        if on_terminal or command in _ABOUT_ACCOUNTS:
            is_escaped = _NAME not in result.out
            assert is_escaped, what
