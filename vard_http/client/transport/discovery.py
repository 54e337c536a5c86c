"""Finds a cluster's client URLs in DNS SRV records, as etcdctl does."""

from typing import Final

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
    import dns.exception  # dnspython is slow to import and rarely needed
    import dns.resolver

    suffix = f"-{name}" if name else ""
    urls: list[str] = []
    failures: list[str] = []
    for service, scheme in _SERVICES:
        try:
            records = list(dns.resolver.resolve(f"_{service}{suffix}._tcp.{domain}", "SRV"))
        except dns.exception.DNSException as error:
            failures.append(str(error))
            continue
        records.sort(key=lambda record: (record.priority, -record.weight))
        urls += [f"{scheme}://{str(each.target).removesuffix('.')}:{each.port}" for each in records]
    if not urls:
        raise DiscoveryFailed(f"dns lookup errors: {' and '.join(failures)}")
    if usable := [url for url in urls if insecure or url.startswith("https://")]:
        return usable
    raise DiscoveryFailed(
        f"{domain} has only endpoints without TLS ({', '.join(urls)}): to use them, give"
        " --insecure-discovery or set ETCDCTL_INSECURE_DISCOVERY=true"
    )
