"""Tests that check, without a server, that the errors of every etcd version are understood."""

import json

import pytest

from tests.e2e.client.v3.responses import event, revision_response
from tests.harness.in_process.client_steps import make_response, play
from vard_http.client import ClusterUnavailable
from vard_http.client.key_api import Lease
from vard_http.client.model import Response
from vard_http.client.requests import json_request
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Attempt, Open
from vard_http.client.v3 import Refused, V3Missing, leases
from vard_http.client.v3.clients import V3KeyApi
from vard_http.client.v3.messages import Api, AuthenticatedBodyReader, read_response
from vard_http.client.v3.watching import Watcher

pytestmark = pytest.mark.ci

URL = "http://a:1"
STALE = "etcdserver: invalid auth token"
FORMS = {
    "call, 3.5": lambda code, text: {"error": text, "code": code, "message": text},
    "call, 3.6": lambda code, text: {"code": code, "message": text},
    "stream, 3.5": lambda code, text: {"error": {"grpc_code": code, "message": text}},
    "stream, 3.6": lambda code, text: {"error": {"code": code, "message": text}},
}
LOGIN = make_response(200, {"token": "new"})
each_form = pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)


def logged_in() -> Api:
    api = Api(Endpoints([URL]), ("ann", "pw"))
    api.token = "old"
    return api


def tokens(steps) -> list[str | None]:
    return [step.request.token for step in steps if isinstance(step, Attempt)]


@each_form
@pytest.mark.parametrize("status", [200, 403])
def test_an_error_has_its_code_and_text(form, status):
    with pytest.raises(Refused, match=r"^denied$") as error:
        read_response(make_response(status, form(7, "denied")))
    assert error.value.code == 7


@pytest.mark.parametrize("body", [b"Not Found\n", b'{"code":5,"message":"Not Found"}'])
def test_an_unknown_path_means_that_v3_is_missing(body):
    with pytest.raises(V3Missing):
        read_response(Response(404, {}, body))


@each_form
@pytest.mark.parametrize(
    ("status", "code", "text"), [(401, 16, STALE), (500, 2, "auth: revision in header is old")]
)
def test_a_keep_alive_logs_in_again(form, status, code, text):
    renewed = make_response(200, {"result": {"TTL": "9"}})
    keep_alive = logged_in().exchange(leases.keep_alive(1))
    ttl, steps = play(keep_alive, make_response(status, form(code, text)), LOGIN, renewed)
    assert (ttl, tokens(steps)) == (9, ["old", "", "new"])


@each_form
@pytest.mark.parametrize("within_stream", [False, True])
def test_a_watch_logs_in_again(form, within_stream):
    rejection = make_response(401, form(16, STALE))
    first = Open(Response(200, {}, rejection.body + b"\n")) if within_stream else rejection
    watcher = Watcher(logged_in(), "k", prefix=False, revision=11)
    found, steps = play(watcher.next(), first, rejection, LOGIN, revision_response(12), event(12))
    assert (found.kv.revision, tokens(steps)[-1]) == (12, "new")


@each_form
def test_a_watch_resumes_after_a_transient_error_and_raises_a_final_one(form):
    stopping = Open(Response(200, {}, json.dumps(form(14, "stopping")).encode() + b"\n"))
    watcher = Watcher(Api(Endpoints([URL]), None), "k", prefix=False, revision=11)
    with pytest.raises(Refused, match="denied"):
        play(watcher.next(), stopping, revision_response(12), make_response(403, form(7, "denied")))


@each_form
def test_a_streamed_body_logs_in_again(form):
    request = json_request("POST", "/v3/maintenance/snapshot", {})
    reader = AuthenticatedBodyReader(logged_in(), URL, request, 1.0)
    data = Open(Response(200, {}, b"data"))
    play(reader.start(), make_response(401, form(16, STALE)), LOGIN, data)
    assert play(reader.next())[0] == b"data"


@pytest.mark.parametrize(
    "response", [make_response(200), make_response(408, FORMS["stream, 3.5"](1, "canceled"))]
)
def test_a_stopping_member_does_not_end_a_lock(response):
    with pytest.raises(ClusterUnavailable):
        play(V3KeyApi(logged_in()).refresh([("k", Lease(5))]), response, response)
