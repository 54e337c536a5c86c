"""Runs a server or a whole cluster inside another Python program.

    with Server() as etcd:
        connect(etcd.endpoint)
    with Cluster(3) as cluster:
        cluster.leader.kill()

docs/guides/embedding.md is the guide. The fixtures for pytest are in `vard_http.pytest_plugin`.

Start with server.py.
"""

from vard_http._config import ConfigError
from vard_http.embed.cluster import Cluster, ClusterMember, NoLeader
from vard_http.embed.server import Server
from vard_http.embed.settings import Settings

__all__ = ["Cluster", "ClusterMember", "ConfigError", "NoLeader", "Server", "Settings"]
