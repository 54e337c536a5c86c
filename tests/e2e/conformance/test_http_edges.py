"""Compares vard_http with etcd on every odd target, method, content type and malformed request."""

from collections.abc import Iterator

import pytest

from tests.e2e.conformance.departures import CORS_AS_IN_ETCD
from tests.e2e.conformance.runner import Runner, format_difference
from tests.e2e.conformance.side import Side
from tests.e2e.conformance.steps import MalformedRequest, OwnConnection, SingleRequest, Step
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.samples import v2_vocabulary as words
from tests.harness.samples.malformed_http import BROKEN, UNUSUAL
from tests.harness.servers.processes import start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

_METHODS = ("GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS")


def _form(body: bytes, content_type: str = FORM, method: str = "PUT") -> SingleRequest:
    """The query has a value, so that vard_http does not reject a body that etcd ignores."""
    data = request_bytes(method, "/v2/keys/raw?value=query", {"Content-Type": content_type}, body)
    return SingleRequest("form", data, method)


def _parameter(name: bytes, value: bytes, method: str) -> SingleRequest:
    target = b"/v2/keys/raw?" + name + b"=" + words.percent_encoded(value)
    return SingleRequest("parameter", request_bytes(method, target), method)


STEPS: tuple[Step, ...] = (
    *(OwnConnection("unusual", data, methods) for data, methods in UNUSUAL),
    *(MalformedRequest("broken", data) for data in BROKEN),
    *(
        SingleRequest("odd-target", request_bytes(method, target), method)
        for target in words.ODD_TARGETS
        for method in _METHODS
    ),
    *(
        SingleRequest(
            "odd-method", request_bytes(method, target, {"Content-Type": FORM}, b"value=1"), method
        )
        for method in words.METHODS
        for target in ("/v2/keys/raw", "/v2/keys", "/v2/keys//a", "/nope")
    ),
    *(_form(b"value=1", content_type) for content_type in words.CONTENT_TYPES),
    *(_form(body) for body in (*words.BAD_FORMS, *words.ODD_FORMS)),
    *(_form(b"value=" + words.percent_encoded(value)) for value in words.VALUES),
    *(
        _parameter(name, value, method)
        for name, values in words.BAD_PARAMETERS
        for value in values
        for method in ("GET", "PUT", "DELETE")
    ),
)


@pytest.fixture(scope="module")
def pair() -> Iterator[Runner]:
    with start_server("etcd") as left, start_server("vard", [CORS_AS_IN_ETCD]) as right:
        yield Runner(Side("etcd", left), Side("vard", right))


@pytest.mark.parametrize("step", STEPS, ids=lambda step: step.category)
def test_vard_responds_like_etcd(pair: Runner, step: Step) -> None:
    difference = pair.replay_one(step)
    assert difference is None, format_difference(difference, ("etcd", "vard"))
