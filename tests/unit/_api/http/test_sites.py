"""Tests of the rules for web pages and host names."""

import pytest

from vard_http._api.http.sites import Reach, SitePolicy, plain_reach
from vard_http._config import ConfigError, load

MEMBER_URLS = (
    "http://10.0.0.1:2379",
    "http://127.0.0.1:2379",
    "https://b.example:443",
    "unix://s:1",
)
API, UI = b"/v2/keys/k", b"/ui/status"


def status(path=API, reach=Reach.LOOPBACK, flags=(), method=b"POST", mutual=False, **headers):
    config = load(flags, {})
    policy = SitePolicy(
        config.cors,
        config.host_whitelist,
        ["http://Own.example:2379"],
        get_member_urls=lambda: MEMBER_URLS,
        requires_client_cert=mutual,
    )
    fields = {name.replace("_", "-").encode(): value.encode() for name, value in headers.items()}
    refusal = policy.refusal(method, path, {b"host": b"10.0.0.1:2379", **fields}, reach)
    return refusal.status if refusal else 200


FOREIGN = [
    {"origin": "http://evil.example"},
    {"origin": "http://10.0.0.1:2378"},
    {"origin": "http://10.0.0.1:2379.evil.example"},
    {"origin": "null"},
    {"origin": "*"},
    {"origin": ""},
    {"sec_fetch_site": "cross-site", "sec_fetch_dest": "script"},
    {"sec_fetch_site": "same-site", "sec_fetch_dest": "iframe"},
    {"origin": "http://evil.example", "sec_fetch_site": "cross-site", "sec_fetch_dest": "document"},
]


@pytest.mark.parametrize("reach", Reach)
@pytest.mark.parametrize("method", [b"GET", b"POST", b"OPTIONS"])
@pytest.mark.parametrize("headers", FOREIGN)
def test_a_foreign_page_is_refused_unless_cors_opens_the_api(reach, method, headers):
    assert status(API, reach, [], method, **headers) == 403
    assert status(API, reach, ["--cors=https://app.example"], method, **headers) == 403
    assert status(API, reach, ["--cors=*"], method, **headers) == 200
    assert status(UI, reach, ["--cors=*"], method, **headers) == 403


@pytest.mark.parametrize("path", [API, UI])
@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"origin": "https://10.0.0.1:2379"},
        {"origin": "https://proxy.example", "sec_fetch_site": "same-origin"},
        {"sec_fetch_site": "none"},
        {"sec_fetch_site": "cross-site", "sec_fetch_dest": "document"},
    ],
)
def test_programs_own_pages_and_links_are_served(path, headers):
    assert {status(path, reach, method=b"GET", **headers) for reach in Reach} == {200}


def test_the_page_without_tls_is_foreign_to_a_port_with_tls():
    headers = {"host": "10.0.0.7:1", "origin": "http://10.0.0.7:1"}
    assert [status(API, reach, **headers) for reach in (Reach.TLS, Reach.NETWORK)] == [403, 200]


@pytest.mark.parametrize(
    ("host", "origin", "expected"),
    [
        ("own.example", "http://own.example:8080", 200),
        ("[::1]", "http://[::1]:8080", 200),
        ("own.example:2379", "http://own.example:8080", 403),
        ("own.example", "http://evil.example:8080", 403),
    ],
)
def test_the_uis_header_makes_up_for_a_port_that_a_proxy_has_removed(host, origin, expected):
    assert status(UI, host=host, origin=origin, x_vard_ui="1") == expected
    assert status(b"/ui/app.js", method=b"GET", host=host, origin=origin) == expected
    assert status(b"/ui/v2/keys/app.js", method=b"GET", host=host, origin=origin) == 403
    assert status(UI, host=host, origin=origin) == 403
    assert status(UI, method=b"OPTIONS", host=host, origin=origin) == 403


@pytest.mark.parametrize(
    ("host", "advice"), [(b"10.0.0.1:2379", b"$http_host"), (b"proxy.example", b"--host-whitelist")]
)
def test_the_ui_advises_what_is_missing_behind_a_proxy(host, advice):
    headers = {b"host": host, b"origin": b"http://proxy.example"}
    assert advice in SitePolicy().refusal(b"PUT", UI, headers, Reach.NETWORK).body
    advised = SitePolicy(host_whitelist=["proxy.example"])
    assert advised.refusal(b"PUT", UI, headers | {b"host": b"proxy.example"}, Reach.NETWORK) is None


@pytest.mark.parametrize(
    "origin", ["https://b.example", "http://localhost:2379", "http://[::1]:2379"]
)
def test_another_members_page_may_use_only_the_ui(origin):
    headers = {"origin": origin, "sec_fetch_site": "cross-site"}
    assert (status(UI, **headers), status(API, **headers)) == (200, 403)


@pytest.mark.parametrize(
    "listed", ["https://app.example", "https://App.example:443", "https://app.example/"]
)
def test_a_site_is_listed_as_people_write_it(listed):
    flags = [f"--cors=http://other.example:8080,{listed}"]
    assert status(flags=flags, origin="https://app.example") == 200
    assert status(flags=flags, origin="http://app.example") == 403
    assert status(flags=flags, origin="https://app.example:8443") == 403


@pytest.mark.parametrize("text", ["app.example", "https://app.example/page", "https://*.example"])
def test_what_cannot_be_an_origin_is_rejected(text):
    with pytest.raises(ConfigError, match="is not the origin of a site"):
        load([f"--cors={text}"], {})


def test_only_a_named_site_may_use_a_client_certificate():
    request = {"reach": Reach.TLS, "mutual": True, "origin": "https://app.example"}
    assert status(flags=["--cors=*"], **request) == 403
    assert status(flags=["--cors=https://app.example"], **request) == 200


@pytest.mark.parametrize(
    "host",
    [
        *("localhost:1", "LOCALHOST", "localhost.", "kv.localhost:1", "localhost.localdomain"),
        *("ip6-localhost", "host.docker.internal:2379", "10.9.9.9", "[::1]:2", "[::1]"),
        *("own.example", "b.example:1", ""),
    ],
)
@pytest.mark.parametrize("flags", [[], ["--host-whitelist=more.example"]])
def test_local_names_addresses_and_the_members_names_are_always_served(host, flags):
    assert {status(path, reach, flags, host=host) for path in (API, UI) for reach in Reach} == {200}


@pytest.mark.parametrize(
    "host",
    [
        "evil.example:2379",
        "localhost.evil.example",
        "127.0.0.1.nip.io",
        "notlocalhost",
        "a.internal",
    ],
)
def test_another_name_needs_the_whitelist_only_on_loopback_and_for_the_ui(host):
    name = host.partition(":")[0]
    assert [status(API, reach, host=host) for reach in Reach] == [200, 421, 200]
    assert [status(UI, reach, ["--host-whitelist=*"], host=host) for reach in Reach] == [403] * 3
    assert status(flags=["--host-whitelist=*"], host=host) == 200
    assert status(UI, flags=[f"--host-whitelist={name}"], host=host) == 200


def test_a_whitelist_binds_the_listeners_on_the_network_as_in_etcd():
    flags = ["--host-whitelist=good"]
    assert [status(API, Reach.NETWORK, flags, host=host) for host in ("Good:1", "bad")] == [
        200,
        421,
    ]


def test_only_a_socket_that_is_bound_to_loopback_counts_as_on_loopback():
    addresses = [("127.0.0.9", 1), ("::1", 1, 0, 0), ("::ffff:127.0.0.1", 1, 0, 0)]
    assert set(map(plain_reach, addresses)) == {Reach.LOOPBACK}
    assert set(map(plain_reach, [("0.0.0.0", 1), ("10.0.0.1", 1), "/run/socket"])) == {
        Reach.NETWORK
    }
