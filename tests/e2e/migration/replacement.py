"""Replaces the program of etcd's members, and nothing else."""

from zlib import crc32


def replace_program(servers):
    """Starts vard_http in place of each stopped etcd, and waits until all serve."""
    for server in servers:
        server.kind = "vard"
        server.spawn()
    for server in servers:
        server.wait_ready()


def checksums(server):
    """Returns the checksum of each of etcd's files by its path."""
    paths = (server.directory / "data" / "member").rglob("*")
    return {path: crc32(path.read_bytes()) for path in paths if path.is_file()}
