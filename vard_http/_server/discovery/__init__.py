"""Finds the other members of a new cluster (v2 contract 17).

`service` uses a v2 discovery service, `registry` a v3 one, and `srv` uses DNS SRV records.

Start with `discover_cluster` in this file.
"""

from contextlib import aclosing
from dataclasses import replace
from types import MappingProxyType

from vard_http._config import Config, check_bootstrap, member_id
from vard_http._dial.tls import SYSTEM_TLS
from vard_http._gocompat.govalues import quote
from vard_http._listener.tls.contexts import limit_versions
from vard_http._server.discovery.common import DUPLICATE_ID, ClusterFull, DiscoveryError, Members
from vard_http._server.discovery.srv import members_in_dns


async def discover_cluster(config: Config) -> Config:
    """Returns `config` with the initial cluster from discovery, if that is configured.

    This member registers with a discovery service first. As in etcd, --discovery or
    --discovery-token then becomes the cluster token. Raises ConfigError, DiscoveryError or
    ClusterFull.
    """
    if config.discovery:
        check_bootstrap(config)
        own = member_id(config.initial_advertise_peer_urls, config.discovery)
        try:
            members = await _query_service(config, own)
        except ClusterFull:
            raise
        except DiscoveryError as error:
            advice = "generate a new discovery token and try to bootstrap again"
            if str(error) == DUPLICATE_ID:
                lost = f"this member has no data in {config.data_dir}; if it is lost"
                advice = f"{lost}, {advice}"
            raise DiscoveryError(f"failed to join discovery cluster ({error}); {advice}") from error
        return replace(_with_cluster(config, members), initial_cluster_token=config.discovery)
    if config.discovery_endpoints:
        check_bootstrap(config)
        token = config.discovery_token
        try:
            own = member_id(config.initial_advertise_peer_urls, token)
            members = await _query_registry(config, own)
        except DiscoveryError as error:
            raise DiscoveryError(f"failed to join discovery cluster ({error})") from error
        return replace(_with_cluster(config, members), initial_cluster_token=token)
    if config.discovery_srv:
        members = await members_in_dns(config)
        if config.name not in members:
            raise DiscoveryError(
                "error setting up initial cluster: cannot find local etcd member"
                f" {quote(config.name)} in SRV records"
            )
        return _with_cluster(config, members)
    return config


async def discover_peer_urls(config: Config) -> list[str]:
    """Returns the cluster's peer URLs without joining it, for a proxy. Raises DiscoveryError."""
    members = config.initial_cluster
    if config.discovery:
        members = await _query_service(config, 0)
    elif config.discovery_endpoints:
        members = await _query_registry(config, 0)
    elif config.discovery_srv:
        members = await members_in_dns(config)
    return sorted(url for urls in members.values() for url in urls)


async def _query_service(config: Config, own: int) -> Members:
    """Returns the members from the discovery service.

    It registers the ID `own` unless that is 0.
    """
    # The import is late, so that other starts do not load the v2 client.
    from vard_http._server.discovery.service import DiscoveryClient

    tls = SYSTEM_TLS.context()
    limit_versions(tls, config.tls_min_version, config.tls_max_version)
    client = DiscoveryClient(tls, config.discovery, own, config.discovery_proxy)
    async with aclosing(client):
        if not own:
            return await client.members()
        return await client.join(config.name, config.initial_advertise_peer_urls)


async def _query_registry(config: Config, own: int) -> Members:
    """Does for a v3 discovery service what `_query_service` does for a v2 one."""
    # The import is late, so that other starts do not load an HTTP/2 client.
    from vard_http._server.discovery.registry import Registry

    return await Registry(config, own).members()


def _with_cluster(config: Config, members: Members) -> Config:
    """Returns `config` with a static initial cluster in place of its discovery settings."""
    cluster = MappingProxyType(dict(members))
    return replace(
        config, discovery="", discovery_endpoints=(), discovery_srv="", initial_cluster=cluster
    )
