"""Gives servers the directories of tests/data/upgrades/, which earlier releases have written.

Each archive is named for its release. It has one directory for each member, and `facts.txt`: a
Python literal with what that release served, and the peer ports that a cluster's log names.
Never regenerate them.
"""

import ast
import shutil
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path

from loadtest.releases import extract
from tests.harness.paths import DATA
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server

_KEEP_HISTORY = "--history-retention=876000h"
"""A century. The stored key history would otherwise expire."""


@contextmanager
def unpacked(name):
    """Yields a directory with the archive's content, and its facts."""
    with tempfile.TemporaryDirectory() as scratch:
        directory = extract(DATA / "upgrades" / f"{name}.tar.xz", Path(scratch))
        yield directory, ast.literal_eval((directory / "facts.txt").read_text("utf-8"))


def give_data(server, directory):
    shutil.copytree(directory / server.endpoint.name, server.directory / "data")


@contextmanager
def stored_member(name, flags=()):
    """Yields a member that has not been started, and the archive's facts."""
    with (
        unpacked(name) as (directory, facts),
        Server("vard", extra_flags=[_KEEP_HISTORY, *flags]) as server,
    ):
        give_data(server, directory)
        yield server, facts


@contextmanager
def stored_cluster(name, flags=()):
    """Yields a cluster that has not been started, and the archive's facts."""
    with unpacked(name) as (directory, facts):
        ports = facts["peer ports"]
        with closing(Cluster("vard", len(ports), flags, ports)) as cluster:
            for server in cluster.servers:
                give_data(server, directory)
            yield cluster, facts
