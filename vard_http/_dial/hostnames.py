"""Matches the names in a certificate against a host, as Go's crypto/x509 does.

OpenSSL is stricter: it rejects `*.etcd` for `m1.etcd`, and a wildcard for a label with `_`.
"""

import ipaddress
from collections.abc import Mapping
from typing import Any, Final

from vard_http._util.escapes import escape_name

_ABBREVIATIONS: Final = {
    "commonName": "CN",
    "organizationName": "O",
    "organizationalUnitName": "OU",
}

type Certificate = Mapping[str, Any]
"""A Certificate is what `ssl.SSLObject.getpeercert()` returns. It is empty if there is none."""


def common_name(certificate: Certificate) -> str:
    """Returns the subject's last common name (CN), or an empty string if it has none."""
    subject = dict(pair for part in certificate.get("subject", ()) for pair in part)
    return str(subject.get("commonName", ""))


def alternative_names(certificate: Certificate, kind: str) -> list[str]:
    """Returns the subject alternative names of a kind, such as "DNS" or "IP Address"."""
    names = certificate.get("subjectAltName", ())
    return [value for name_kind, value in names if name_kind == kind]


def describe_certificate(certificate: Certificate) -> str:
    """Returns the subject and the names, safe to print."""
    pairs = (pair for part in certificate.get("subject", ()) for pair in part)
    subject = ",".join(f"{_ABBREVIATIONS.get(kind, kind)}={value}" for kind, value in pairs)
    names = [*alternative_names(certificate, "DNS"), *alternative_names(certificate, "IP Address")]
    return escape_name(f"subject: {subject or 'none'}; names: {', '.join(names) or 'none'}")


def is_valid_for(certificate: Certificate, host: str, *, by_common_name: bool = False) -> bool:
    """Returns whether the subject alternative names include `host`, a DNS name or IP address.

    With `by_common_name`, the common name counts as the DNS name of a certificate without one.
    """
    if ip := _parse_ip(host):
        return ip in map(_parse_ip, alternative_names(certificate, "IP Address"))
    patterns = alternative_names(certificate, "DNS")
    if by_common_name and not patterns:
        patterns = [common_name(certificate)]
    return any(_matches(pattern, host) for pattern in patterns)


def _parse_ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Returns the address without its zone, and IPv4 in place of its IPv6 form, or None."""
    try:
        ip = ipaddress.ip_address(text.strip("[]\n").partition("%")[0])
    except ValueError:
        return None
    return ip.ipv4_mapped or ip if isinstance(ip, ipaddress.IPv6Address) else ip


def _matches(pattern: str, host: str) -> bool:
    """Matches a DNS name. A `*` is a wildcard only as the whole first label."""
    if not pattern.isascii():
        return False  # Some other letters become ASCII in lower case.
    pattern = pattern.lower().removesuffix(".")
    name = host.lower().removesuffix(".")
    first, dot, rest = pattern.partition(".")
    if first == "*" and dot:
        label, _, others = name.partition(".")
        return bool(label and others) and others == rest
    return bool(name) and pattern == name
