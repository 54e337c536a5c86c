"""Finds a cluster's client URLs in DNS SRV records, as etcdctl does."""

from typing import Final

from vard_http._dial.srv import srv_addresses
from vard_http.client.errors import ClientError

_SERVICES: Final = (("etcd-client-ssl", "https"), ("etcd-client", "http"))
"""Pairs each DNS SRV service with the URL scheme of its endpoints."""


class DiscoveryFailed(ClientError):
    """DNS names no endpoint that may be used."""


def discover_endpoints(domain: str, name: str = "", *, insecure: bool = False) -> list[str]:
    """Returns at least one client URL from `_etcd-client-ssl._tcp` and `_etcd-client._tcp`.

    `name` is a suffix of both services. URLs without TLS need `insecure`. Otherwise the caller must
    require a certificate for `domain`, since DNS can return any host. Raises DiscoveryFailed.
    """
    suffix = f"-{name}" if name else ""
    urls: list[str] = []
    failures: list[str] = []
    for service, scheme in _SERVICES:
        try:
            addresses = srv_addresses(f"_{service}{suffix}._tcp.{domain}")
        except (LookupError, OSError) as error:
            failures.append(str(error))
            continue
        urls += [f"{scheme}://{address}" for address in addresses]
    if not urls:
        raise DiscoveryFailed(f"dns lookup errors: {' and '.join(failures)}")
    if usable := [url for url in urls if insecure or url.startswith("https://")]:
        return usable
    raise DiscoveryFailed(
        f"{domain} has only endpoints without TLS ({', '.join(urls)}): to use them, give"
        " --insecure-discovery or set ETCDCTL_INSECURE_DISCOVERY=true"
    )
