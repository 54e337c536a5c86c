"""Checks that URL lists are validated with etcd's messages (v2 contract 13.2, 16.3)."""

import re

import pytest

from vard_http._config.urls import address_of, bind_error, parse_peer_urls, parse_urls, scheme_of
from vard_http._gocompat.host_port import split_host_port


def test_urls_are_trimmed_and_sorted() -> None:
    urls = parse_urls([" http://b:1", "HTTPS://a:2", "unix://localhost:3"])
    assert urls == ("http://b:1", "https://a:2", "unix://localhost:3")


@pytest.mark.parametrize("url", ["http://:1", "http://a:", "http://[::1]:1", "http://u:p@a:1?x#y"])
def test_unusual_urls_are_accepted_as_in_etcd(url: str) -> None:
    assert parse_urls([url]) == (url,)


@pytest.mark.parametrize(
    ("host", "normalized"),
    [
        ("[::1%25lo]", "[::1%25lo]"),
        ("[fe80::1%25a%20b]", "[fe80::1%25a%20b]"),
        ("[::1%25%41]", "[::1%25A]"),
        ("a%25b", "a%25b"),
        ("a%c3%a9", "a%C3%A9"),
        ("aé", "a%C3%A9"),
    ],
)
def test_a_host_is_escaped_as_in_etcd_and_parses_again(host: str, normalized: str) -> None:
    urls = parse_urls([f"http://{host}:1"])
    assert urls == parse_urls(urls) == (f"http://{normalized}:1",)


@pytest.mark.parametrize(
    ("address", "escape"),
    [
        ("[::1%lo]:1", "%lo"),
        ("[::1%25a%2Fb]:1", "%2F"),
        ("[::1%25a%c3%a9]:1", "%c3"),
        ("a%41:1", "%41"),
        ("a%25%41:1", "%41"),
        ("a%:1", "%:1"),
    ],
)
def test_an_invalid_escape_is_rejected_with_etcds_message(address: str, escape: str) -> None:
    with pytest.raises(ValueError, match=f': invalid URL escape "{escape}"$'):
        parse_urls([f"http://{address}"])


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            "http://[::1%25]:1",
            'parse "http://[::1%25]:1": invalid host: zone must be a non-empty string',
        ),
        ("foo", "URL scheme must be http, https, unix, or unixs: foo"),
        ("", "URL scheme must be http, https, unix, or unixs: "),
        ("ftp://a:1", "URL scheme must be http, https, unix, or unixs: ftp://a:1"),
        ("localhost:2379", "URL scheme must be http, https, unix, or unixs: localhost:2379"),
        ("http://foo", 'URL address does not have the form "host:port": http://foo'),
        ("http:foo:1", 'URL address does not have the form "host:port": http:foo:1'),
        ("http://a:b:1", 'URL address does not have the form "host:port": http://a:b:1'),
        ("unix:///run/s", 'URL address does not have the form "host:port": unix:///run/s'),
        ("http://foo:1/", "URL must not contain a path: http://foo:1/"),
        ("http://foo:1/x", "URL must not contain a path: http://foo:1/x"),
        ("http://a b:1", 'parse "http://a b:1": invalid character " " in host name'),
        ("http://a:1x", 'parse "http://a:1x": invalid port ":1x" after host'),
        ("http://[::1:1", "parse \"http://[::1:1\": missing ']' in host"),
        (":2379", 'parse ":2379": missing protocol scheme'),
        (
            "127.0.0.1:2379",
            'parse "127.0.0.1:2379": first path segment in URL cannot contain colon',
        ),
    ],
)
def test_invalid_url_is_rejected_with_etcds_message(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=f"^{re.escape(reason)}$"):
        parse_urls([text])


def test_allowed_schemes_are_configurable() -> None:
    assert parse_urls(["tls://b:1", "TCP://a:2"], ("tcp", "tls")) == ("tcp://a:2", "tls://b:1")
    with pytest.raises(ValueError, match="URL scheme must be tcp or tls: "):
        parse_urls(["http://a:1"], ("tcp", "tls"))


def test_empty_list_is_rejected() -> None:
    with pytest.raises(ValueError, match="no valid URLs given"):
        parse_urls([])


@pytest.mark.parametrize(
    ("url", "scheme", "address", "host", "port"),
    [
        ("http://localhost:2379", "http", "localhost:2379", "localhost", "2379"),
        ("https://u@[::1]:1?x", "https", "[::1]:1", "::1", "1"),
    ],
)
def test_url_is_split_into_scheme_host_and_port(
    url: str, scheme: str, address: str, host: str, port: str
) -> None:
    assert scheme_of(url) == scheme
    assert address_of(url) == address
    assert split_host_port(address) == (host, port)


@pytest.mark.parametrize(
    "url",
    ["http://127.0.0.1:0", "http://localhost:65535", "http://[::]:1", "unix://anything:1"],
)
def test_ip_localhost_and_unix_urls_can_be_bound(url: str) -> None:
    assert not bind_error(url)


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("http://foo.com:1", "expected IP in URL for binding (http://foo.com:1)"),
        ("http://:1", "expected IP in URL for binding (http://:1)"),
        ("http://01.2.3.4:1", "expected IP in URL for binding (http://01.2.3.4:1)"),
        ("http://1.2.3.4:65536", "expected a port between 0 and 65535 in URL for binding"),
        ("http://1.2.3.4:", "expected a port between 0 and 65535 in URL for binding"),
    ],
)
def test_host_name_or_invalid_port_cannot_be_bound(url: str, reason: str) -> None:
    assert bind_error(url).startswith(reason)


@pytest.mark.parametrize("url", ["http://a:99999", "https://[::1]:65536", "http://a:0"])
def test_a_peer_url_needs_a_port_that_can_be_dialled(url: str) -> None:
    with pytest.raises(ValueError, match="port between 1 and 65535"):
        parse_peer_urls(["http://b:65535", url])


def test_the_name_of_a_peers_socket_may_end_in_any_number() -> None:
    assert parse_peer_urls(["unix://a:99999"]) == ("unix://a:99999",)
