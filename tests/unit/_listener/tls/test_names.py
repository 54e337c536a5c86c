"""Tests which host names and addresses a certificate is valid for."""

import socket

import pytest

from vard_http._dial.hostnames import common_name, is_valid_for
from vard_http._listener.tls.names import certificate_matches_address


def certificate(*names: str) -> dict[str, object]:
    """Returns a certificate as getpeercert() does. Names that start with `ip:` are addresses."""
    alternative = [
        ("IP Address", name[3:]) if name.startswith("ip:") else ("DNS", name) for name in names
    ]
    return {"subjectAltName": tuple(alternative)}


@pytest.mark.parametrize(
    ("name", "host", "valid"),
    [
        ("a.test", "a.test", True),
        ("a.test", "A.Test.", True),
        ("a.test", "b.a.test", False),
        ("*.test", "a.test", True),
        ("*.test", "b.a.test", False),
        ("*.test", ".test", False),
        ("*.a.test", "b_1.a.test", True),
        ("*", "test", False),
        ("*.", "test", False),
        ("ip:10.0.0.1", "::ffff:10.0.0.1", True),
        ("ip:FE80:0:0:0:0:0:0:1", "fe80::1%eth0", True),
        ("ip:<invalid>", "10.0.0.1", False),
        ("a*.test", "ab.test", False),
        ("ip:10.0.0.1", "10.0.0.1", True),
        ("ip:10.0.0.1", "10.0.0.2", False),
        ("10.0.0.1", "10.0.0.1", False),
        ("ip:0:0:0:0:0:0:0:1\n", "::1", True),
    ],
)
def test_a_host_is_matched_against_the_alternative_names(name: str, host: str, valid: bool) -> None:
    assert is_valid_for(certificate(name), host) is valid


@pytest.mark.parametrize(
    ("subject", "name"),
    [
        ((), ""),
        (((("commonName", "alice"),),), "alice"),
        (((("commonName", "a"),), (("organizationName", "o"), ("commonName", "b"))), "b"),
    ],
)
def test_the_last_common_name_counts(subject: object, name: str) -> None:
    assert common_name({"subject": subject}) == name


@pytest.mark.parametrize(
    ("names", "allowed"),
    [
        ((), True),
        (("ip:127.0.0.1",), True),
        (("ip:127.0.0.2",), False),
        (("ip:127.0.0.2", "localhost"), True),
        (("localhost",), True),
        (("reverse.test",), True),
        (("no-such-name.invalid",), False),
    ],
)
async def test_a_peers_address_must_match_its_certificate(
    names: tuple[str, ...], allowed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def getaddrinfo(host, *_):
        if host != "localhost":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", 0))]

    # Fake DNS: localhost resolves to the peer's address, which resolves back to reverse.test.
    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(socket, "getnameinfo", lambda *_: ("reverse.test", "0"))
    assert await certificate_matches_address(certificate(*names), "127.0.0.1") is allowed
