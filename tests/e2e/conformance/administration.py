"""Generates random requests to the endpoints other than /v2/keys, and masks their responses."""

import json
import random
import re
from collections.abc import Mapping
from typing import Any

from prometheus_client.parser import text_string_to_metric_families

from tests.e2e.conformance.comparison import shape
from tests.e2e.conformance.steps import AdminRequest
from tests.harness.clients.http1 import Response

OWN_ID = "{own-id}"
OWN_PEER_URL = "{own-peer-url}"
"""These placeholders stand for values that differ between the two servers."""

READ_TARGETS = (
    *("/v2/members", "/v2/members/", "/v2/members/leader", "/v2/members/none", "/v2/machines"),
    *("/v2/stats/self", "/v2/stats/leader", "/v2/stats/store", "/v2/stats", "/v2/stats/store/"),
    *("/v2/auth/enable", "/v2/auth/users", "/v2/auth/users/", "/v2/auth/users/u", "/v2/auth"),
    *("/v2/auth/roles", "/v2/auth/roles/", "/v2/auth/roles/r", "/v2/auth/roles/guest"),
    *("/version", "/health", "/health?exclude=NOSPACE", "/health?exclude=x", "/version?x=%zz"),
    *("/debug/vars", "/metrics", "/config/local/log", "/members", "/v2//machines", "/version/"),
    *(
        "/v2/members/ü",
        "/v2/stats/ü",
        "/version?ü",
        "/health#",
        "http://x/version",
        "/v2/auth/users/ü",
    ),
    f"/v2/members/{OWN_ID}",
)
COUNTER_TARGETS = ("/v2/stats/store", "/metrics", "/v2/stats/store", "/v2/stats/self")
METHODS = ("HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "get", "M-SEARCH", "!#~")
ORIGINS = (None, None, None, "http://a:1")
TYPES = ("application/json", "application/json; charset=utf-8", "text/plain", "APPLICATION/JSON")

MEMBER_PATHS = ("", "/", "/abc", "/abc/", "/zzz", "/1/2", f"/{OWN_ID}", f"/0{OWN_ID}", "/leader")
MEMBER_BODIES = (
    f'{{"peerURLs":["{OWN_PEER_URL}"]}}',
    f'{{"PEERurls":["{OWN_PEER_URL}"],"name":"x"}}',
    '{"peerURLs":["http://foo"]}',
    '{"peerURLs":["ftp://foo:1"]}',
    '{"peerURLs":["http://a b:1"]}',
    '{"peerURLs":"http://a:1"}',
    '{"peerURLs":[]}',
    "{}",
    "null",
    "",
    "x",
    '{"peerURLs":["http://foo:1/"]} x',
)
USER_BODIES = (
    '{"user":"u","password":"p"}',
    '{"user":"u","password":"p","roles":["r"]}',
    '{"user":"u","grant":["r","guest"]}',
    '{"user":"u","revoke":["r"]}',
    '{"user":"u"}',
    '{"user":"v","password":"p"}',
    '{"user":"u","roles":["r"],"grant":["r"]}',
    "",
    "[]",
)
ROLE_BODIES = (
    '{"role":"r","permissions":{"kv":{"read":["/a/*"],"write":["/a"]}}}',
    '{"role":"r","grant":{"kv":{"read":["/b","/c*"],"write":null}}}',
    '{"role":"r","revoke":{"kv":{"read":["/b"],"write":["/a"]}}}',
    '{"role":"r"}',
    '{"role":"x"}',
    '{"role":"r","permissions":{"kv":{"read":["/<&>"]}},"grant":{"kv":{"read":["/z"]}}}',
    "{",
)
AUTH = (("users", "u", USER_BODIES), ("roles", "r", ROLE_BODIES))
LEVELS = ("INFO", "info", "w", "WARNING", "WARN", "3", "9", "", "<b>", "critical", "Info")

_MASKED = (
    (
        re.compile(
            rb'"startTime":"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{0,8}[1-9])?(Z|[+-]\d\d:\d\d)"'
        ),
        b'"startTime":"<time>"',
    ),
    (
        re.compile(rb'"uptime":"(\d+h)?(\d+m)?\d+(\.\d*[1-9])?(s|ms|\xc2\xb5s|ns)"'),
        b'"uptime":"<duration>"',
    ),
)
_COUNTED = ("etcd_http_received", "etcd_http_failed", "etcd_debugging_store_", "etcd_server_health")
_SUCCESSES = "etcd_http_successful_duration_seconds_count"


def random_admin_request(category: str, rng: random.Random) -> AdminRequest:
    """Returns a random request to one of these endpoints."""
    draw = rng.random()
    if draw < 0.3:
        return AdminRequest(category, "GET", rng.choice(COUNTER_TARGETS))
    if draw < 0.65:
        method = "GET" if rng.random() < 0.75 else rng.choice(METHODS)
        return AdminRequest(category, method, rng.choice(READ_TARGETS), _origin(rng))
    if draw < 0.8:
        method = rng.choice(("POST", "PUT", "PUT", "DELETE"))
        # No body has a new valid URL, because adding a member would lose the quorum.
        body = rng.choice(MEMBER_BODIES).encode()
        headers = {"Content-Type": rng.choice(TYPES), **_origin(rng)}
        return AdminRequest(
            category, method, "/v2/members" + rng.choice(MEMBER_PATHS), headers, body
        )
    if draw < 0.93:
        kind, name, bodies = rng.choice(AUTH)
        method = rng.choice(("PUT", "PUT", "PUT", "DELETE"))
        target = f"/v2/auth/{kind}/{name}"
        return AdminRequest(category, method, target, _origin(rng), rng.choice(bodies).encode())
    level = json.dumps({"Level": rng.choice(LEVELS)})
    text = rng.choice((level, level, "{", '{"level":"i"} x'))
    return AdminRequest(category, "PUT", "/config/local/log", _origin(rng), text.encode())


def _origin(rng: random.Random) -> Mapping[str, str]:
    origin = rng.choice(ORIGINS)
    return {"Origin": origin} if origin else {}


def reports_watcher_count(step: AdminRequest) -> bool:
    """Returns whether the response counts watchers, which close asynchronously."""
    return step.target in ("/v2/stats/store", "/metrics")


def comparable(
    step: AdminRequest, response: Response, own: Mapping[bytes, bytes]
) -> tuple[Any, ...]:
    """Returns the parts of a response that must be equal. `own` maps values to placeholders."""
    head = response.head
    status_line = (head.version, head.status, head.reason)
    if step.target == "/debug/vars" and head.status == 200 and step.method == "GET":
        return *status_line, head.get("Content-Type"), _debug_shape(response.body)
    if step.target == "/metrics":
        return *status_line, head.get("Content-Type"), _counters(response.body)
    body = response.body
    for text, placeholder in own.items():
        body = body.replace(text, placeholder)
    for pattern, replacement in _MASKED:
        body = pattern.sub(replacement, body)
    length = head.get("Content-Length")
    length_matches = length is None or step.method == "HEAD" or int(length) == len(response.body)
    fields = [(name, _masked_field(name, value)) for name, value in head.headers]
    return *status_line, fields, length_matches, body


def describe_mismatch(left: tuple[Any, ...], right: tuple[Any, ...]) -> str:
    """Describes the first difference between two results of `comparable`."""
    if len(left) != len(right):
        return "responses differ"
    for left_part, right_part in zip(left, right, strict=True):
        if left_part != right_part:
            if isinstance(left_part, dict) and isinstance(right_part, dict):
                differing = sorted(set(left_part.items()) ^ set(right_part.items()), key=repr)
                return f"counters differ: {differing}"
            return f"{left_part!r} is not {right_part!r}"
    return "responses differ"


def _masked_field(name: str, value: str) -> str:
    return name if name in ("Date", "Content-Length", "X-Etcd-Cluster-Id") else value


def _debug_shape(body: bytes) -> Any:
    parsed = json.loads(body)
    return list(parsed), shape(parsed["file_descriptor_limit"]), list(parsed["raft.status"])


def _counters(body: bytes) -> Mapping[Any, float]:
    return {
        (sample.name.removesuffix("_total"), *sorted(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(body.decode())
        for sample in family.samples
        if sample.name == _SUCCESSES
        or (sample.name.startswith(_COUNTED) and not sample.name.endswith("_created"))
    }
