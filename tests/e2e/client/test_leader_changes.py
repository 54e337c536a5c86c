"""Checks that a read which meets a leader change on every member still gets its response."""

import pytest

from vard_http.client import ClusterUnavailable, Response
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import exchange
from vard_http.client.v3 import keys

pytestmark = pytest.mark.ci

CHANGED = Response(503, {}, b'{"message":"etcdserver: leader changed","code":14}')


def after_one_change_on_each_member():
    operation = exchange(keys.get("k"), Endpoints(["http://a:1", "http://b:1"]))
    tried = [next(operation), operation.send(CHANGED), operation.send(CHANGED)]
    assert tried[0].endpoint == tried[2].endpoint != tried[1].endpoint
    return operation


def test_a_member_is_asked_again_after_a_leader_change():
    with pytest.raises(StopIteration):
        after_one_change_on_each_member().send(Response(200, {}, b'{"header":{}}'))


def test_it_is_asked_again_only_once():
    operation = after_one_change_on_each_member()
    operation.send(CHANGED)
    with pytest.raises(ClusterUnavailable):
        operation.send(CHANGED)
