"""The RPCs and routes of a running member, so that a new one is checked without being listed."""

import functools
from typing import NamedTuple

from vard_http._api.v3.services.catalog import RPCS
from vard_http._api.v3.services.declaration import Shape
from vard_http.embed import Server

STREAM_REQUESTS = {
    f"/{name}": rpc.request_type for name, rpc in RPCS.items() if rpc.shape is not Shape.UNARY
}

MAY_BLOCK = {
    *STREAM_REQUESTS,
    "/etcdserverpb.Cluster/MemberPromote",
    "/v3electionpb.Election/Campaign",
    "/v3lockpb.Lock/Lock",
}


class Catalog(NamedTuple):
    request_types: dict
    routes: list


@functools.cache
def catalog():
    with Server() as server:
        member = server._in_thread.run.member
        methods = {path.decode(): method for path, method in member.v3._methods.items()}
        request_types = {
            path: STREAM_REQUESTS.get(path) or method.request_type
            for path, method in sorted(methods.items())
        }
        return Catalog(request_types, sorted(member.service.routes, key=lambda route: route.path))
