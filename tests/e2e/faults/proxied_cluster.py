"""Runs a cluster of etcd or vard_http whose links a test can cut."""

from contextlib import closing, contextmanager

from tests.e2e.faults.members import create_members
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.peer_links import PeerLinks


class ProxiedCluster(Cluster):
    """Has its peer ports behind `links`. With the shim's `library`, each member has a `shim`."""

    def __init__(self, kind, size, flags=(), library=None):
        self.servers = create_members(size, library, flags, kind)
        self.links = PeerLinks(self.servers)

    def close(self):
        self.links.close()
        super().close()


@contextmanager
def proxied_cluster(kind, size, flags=(), library=None):
    """Runs a new ProxiedCluster for the duration of a `with` block."""
    with closing(ProxiedCluster(kind, size, flags, library)) as cluster:
        cluster.start()
        yield cluster
