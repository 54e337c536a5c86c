"""Tests the routing of methods and paths (v2 contract 1.1 to 1.4)."""

from typing import cast

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from vard_http._api.common.request import Request, Response
from vard_http._api.common.route_table import ANY_METHOD, Route, RouteTable
from vard_http._api.http.routing import Match, resolve_client
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import Reach, SitePolicy
from vard_http._gocompat.urls import UrlError, without_port
from vard_http._server.routes import PROCESS_ROUTES, REPLICA_ROUTES, V2_AUTH_ROUTES, V2_ROUTES

METHODS = (b"HEAD", b"GET", b"PUT", b"POST", b"DELETE")


async def mounted(_: Service, __: Request) -> Response:
    return Response(200, ())


SUBTREE = Route(ANY_METHOD, "/mounted/*", mounted, cors=False)
INNER = Route("POST", "/mounted/inner", mounted)
ROUTES = (*V2_ROUTES, *V2_AUTH_ROUTES, *PROCESS_ROUTES, *REPLICA_ROUTES, SUBTREE, INNER)


class FakeService:
    """Provides the parts of a Service that `resolve` uses."""

    def __init__(self, *, v2: bool = True, hosts: tuple[str, ...] = ()) -> None:
        self.v2 = v2
        self.sites = SitePolicy((), hosts)
        self.routes = RouteTable()
        self.internal_routes = RouteTable()
        Service.mount(cast(Service, self), *ROUTES)


def routed(
    method: bytes, target: bytes, host: bytes | None = b"h", service: FakeService | None = None
) -> Match | Response:
    reach = Reach.TLS if host is None else Reach.NETWORK
    headers = {b"host": host or b""}
    return resolve_client(cast(Service, service or FakeService()), method, target, headers, reach)


def direct_response(
    method: bytes, target: bytes, host: bytes | None = b"h", service: FakeService | None = None
) -> Response:
    """Routes a request that must get a response without any handler."""
    response = routed(method, target, host, service)
    assert isinstance(response, Response)
    return response


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        (b"/v2/keys", b"/v2/keys", b""),
        (b"/v2/keys/", b"/v2/keys/", b""),
        (b"/v2/keys/a/b", b"/v2/keys/a/b", b""),
        (b"/v2/keys/a?x=%zz", b"/v2/keys/a", b"x=%zz"),
        (b"/v2/keys/d%2Fe", b"/v2/keys/d/e", b""),
        (b"/v2%2Fkeys/a", b"/v2/keys/a", b""),
        (b"/v2/keys/a#b", b"/v2/keys/a#b", b""),
        (b"http://other:9/v2/keys/a", b"/v2/keys/a", b""),
    ],
)
def test_key_targets_are_decoded_and_split(
    method: bytes, target: bytes, path: bytes, query: bytes
) -> None:
    match = routed(method, target)
    assert (match.route.handler, match.path, match.query) == (serve_keys, path, query)


@pytest.mark.parametrize(
    ("target", "location"),
    [
        (b"/v2/keys//a", b"/v2/keys/a"),
        (b"/v2/keys/a%2F%2Fb", b"/v2/keys/a/b"),
        (b"/v2/keys/%2e%2e/x?q=%20", b"/v2/x?q=%20"),
        (b"/v2/keys//a%20b", b"/v2/keys/a%20b"),
        (b"/v2/keys/../members", b"/v2/members"),
        ("/v2/keys//ü?ü".encode(), b"/v2/keys/%C3%BC?%c3%bc"),
    ],
)
def test_paths_that_are_not_clean_are_redirected(target: bytes, location: bytes) -> None:
    for method in (*METHODS, b"FOO"):
        response = direct_response(method, target)
        assert response.status == 301
        assert (b"Location", location) in response.pairs


@pytest.mark.parametrize(
    "target", [b"/", b"/v2", b"/v2/", b"/v2/keysfoo", b"/V2/keys", b"/v2/stats/self/", b"/members"]
)
def test_other_paths_are_not_found(target: bytes) -> None:
    assert direct_response(b"GET", target).body == b"404 page not found\n"


@pytest.mark.parametrize(
    ("method", "target", "allowed"),
    [
        (b"FOO", b"/v2/keys", b"HEAD,GET,PUT,POST,DELETE"),
        (b"get", b"/v2/keys/a", b"HEAD,GET,PUT,POST,DELETE"),
        (b"HEAD", b"/v2/members", b"GET,POST,DELETE,PUT"),
        (b"PUT", b"/v2/machines", b"GET,HEAD"),
        (b"HEAD", b"/version", b"GET"),
    ],
)
def test_unsupported_methods_get_a_405_with_allow(
    method: bytes, target: bytes, allowed: bytes
) -> None:
    response = direct_response(method, target)
    assert response.status == 405
    assert dict(response.pairs)[b"Allow"] == allowed


@pytest.mark.parametrize("target", [b"/nope", b"/v2//keys", b"/v2/keys/a", b"/v2/members"])
def test_options_succeeds_on_any_path(target: bytes) -> None:
    assert direct_response(b"OPTIONS", target) == Response(200, ())


def test_the_asterisk_is_for_options_only() -> None:
    assert direct_response(b"OPTIONS", b"*").status == 200
    rejection = direct_response(b"PUT", b"*")
    assert (rejection.status, rejection.close) == (400, True)


def test_connect_to_a_host_is_not_found() -> None:
    assert direct_response(b"CONNECT", b"h:1").status == 404


@pytest.mark.parametrize("route", ROUTES, ids=lambda route: route.path)
def test_every_route_is_found(route: Route) -> None:
    path = route.path.replace("*", "x").encode()
    for method in route.method_names or METHODS:
        assert routed(method, path) == Match(route, path, b"")


def test_a_method_that_a_route_lacks_goes_to_the_enclosing_route() -> None:
    assert routed(b"GET", b"/mounted/inner") == Match(SUBTREE, b"/mounted/inner", b"")


def test_a_path_cannot_have_two_routes() -> None:
    with pytest.raises(ValueError, match="/mounted/inner has two routes"):
        FakeService().routes.add([INNER])


def test_without_v2_its_paths_are_not_found() -> None:
    service = FakeService(v2=False)
    for target in (b"/v2/keys/a", b"/v2/members", b"/v2/auth/users"):
        assert direct_response(b"GET", target, service=service).status == 404
    assert isinstance(routed(b"GET", b"/version", service=service), Match)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        (b"good", 200),
        (b"good:1", 200),
        (b"::1", 200),
        (b"[::1]:1", 200),
        (b"bad", 421),
        (b"x.good:1", 421),
    ],
)
def test_hosts_outside_the_whitelist_get_a_421(host: bytes, status: int) -> None:
    service = FakeService(hosts=("good", "::1"))
    response = direct_response(b"OPTIONS", b"/", host, service)
    assert response.status == status
    if status == 421:
        assert not response.cors
        assert b'vard-http does not know the name "%b"' % without_port(host) in response.body
        assert b"--host-whitelist" in response.body
        assert (b"X-Content-Type-Options", b"nosniff") in response.headers
    assert direct_response(b"OPTIONS", b"/", None, service).status == 200


def outcome(method: bytes, target: bytes) -> Match | Response | str:
    try:
        return routed(method, target)
    except UrlError as error:
        return str(error)


SEGMENTS = st.sampled_from(
    [b"a", b"Z9", b".", b"..", b"...", b"_", b"a.b", b"~-", b"%41", b"%", b""]
)


@given(
    st.sampled_from([*METHODS, b"OPTIONS", b"FOO"]),
    st.lists(SEGMENTS, max_size=4).map(b"/".join),
    st.sampled_from([b"/v2/keys/", b"/v2/keys", b"/v2/", b"/"]),
)
@example(b"GET", b"a/b/", b"/v2/keys/")
@example(b"GET", b".a/..b", b"/v2/keys/")
def test_the_fast_path_for_plain_keys_agrees_with_the_general_path(
    method: bytes, key: bytes, prefix: bytes
) -> None:
    # An empty query does not change the meaning, but bypasses the fast path.
    assert outcome(method, prefix + key) == outcome(method, prefix + key + b"?")


@pytest.mark.parametrize("method", [*METHODS, b"OPTIONS", b"PATCH"])
@pytest.mark.parametrize("path", [b"/mounted", b"/mounted/", b"/mounted/v2/keys/a"])
def test_a_subtree_gets_all_methods_and_paths_below_it(method: bytes, path: bytes) -> None:
    assert routed(method, path + b"?q=1") == Match(SUBTREE, path, b"q=1")


@pytest.mark.parametrize("target", [b"/mounted2", b"/mounted/../other", b"/mounted/%2e%2e/other"])
def test_a_subtree_does_not_get_neighbouring_paths(target: bytes) -> None:
    assert direct_response(b"GET", target).status in (301, 404)
