"""Uses the client's renamed classes, methods and keywords under their old names."""

import pytest
from vard_http.client.endpoints import Endpoints
from vard_http.client.exchange import Reading
from vard_http.client.queueing import patiently

from tests.harness.in_process.client_steps import drive
from vard_http.client import Client, faces, living
from vard_http.client.requests import get_request
from vard_http.client.v3.messages import Api, Refused

pytestmark = pytest.mark.smoke


def test_objects_are_instances_of_the_old_classes():
    with Client() as client:  # none of this connects
        assert isinstance(client, faces.Shared)
        assert isinstance(client.keep("k", "v", ttl=1), living.Kept)
        assert isinstance(client.mirror("d"), living.Mirroring)


def test_renamed_keywords_and_methods_work_under_their_old_names():
    def operation():
        yield from ()
        return "done"

    assert drive(patiently(ask=operation), lambda step: None) == "done"
    endpoints = Endpoints("http://a:1")
    reader = Reading(endpoints, "http://a:1", get_request("/"), patience=7)
    assert next(reader.start()).request.hold == 7
    api = Api(endpoints, ("user", "password"))
    assert api.forgives(refusal=Refused("invalid auth token", 16))
    assert next(api.ask("kv/range", {})).request.target == "/v3/auth/authenticate"
