"""Replaces the program of etcd's members, and nothing else."""

import contextlib
from zlib import crc32

from tests.harness.clients import v2, v3
from tests.harness.servers.processes import start_server


def data_of(server):
    return server.directory / "data"


def replace_program(servers):
    """Starts vard_http in place of each stopped etcd, and waits until all serve."""
    for server in servers:
        server.kind = "vard"
        server.spawn()
    for server in servers:
        server.wait_ready()


@contextlib.contextmanager
def stopped_etcd(*flags):
    with start_server("etcd", flags) as server:
        v2.write(server, "key", "old")
        v3.put(server, "key", "old")
        server.terminate()
        yield server


def start_as(kind, server):
    if server.alive:
        server.terminate()
    server.kind = kind
    server.start()


def return_to_etcds_files(server):
    """Undoes what the first write has done to etcd's files, as the guide says."""
    member = data_of(server) / "member"
    member.unlink()
    member.with_name("member.before-vard").rename(member)


def checksums(server):
    """Returns the checksum of each of etcd's files by its path, even if they are moved aside."""
    paths = data_of(server).glob("member*/*/*")
    return {path.parts[-2:]: crc32(path.read_bytes()) for path in paths}
