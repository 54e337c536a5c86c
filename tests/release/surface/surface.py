"""Returns the current and the recorded public surface, each as a set of lines."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

from prometheus_client.parser import text_string_to_metric_families

from loadtest.releases import source_of
from tests.harness.clients.v2 import get
from tests.harness.clients.v3 import put
from tests.harness.paths import ROOT
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import await_status, url_of
from tests.harness.tables import tables
from tests.release.surface.import_paths import can_import, import_lines

RECORD = Path(__file__).with_name("surface.txt")


def recorded() -> set[str]:
    return set(RECORD.read_text("utf-8").splitlines())


def current() -> set[str]:
    """Of the import paths, it has those that are recorded and still work."""
    imports = (line for line in recorded() if line.startswith("import ") and can_import(line))
    return {*extracted(ROOT), *imports, *routes_and_rpcs(), *metrics()}


def released(version: str) -> set[str]:
    """Returns the Python names, import paths and commands of an archived release."""
    root = source_of(version)
    return {*extracted(root), *import_lines(root, version)}


def extracted(root: Path) -> list[str]:
    command = [sys.executable, "-P", str(Path(__file__).with_name("extract.py"))]
    environment = {**os.environ, "PYTHONPATH": str(root)}
    return subprocess.check_output(command, env=environment, text=True).splitlines()


def routes_and_rpcs() -> Iterator[str]:
    routes, rpcs, json_paths, subtrees, _, peer_routes = tables()
    for base, methods in routes.items():
        for path in (base, f"{base}/") if base in subtrees else (base,):
            yield f"route {path}"
            yield from (f"route {path} {method}" for method in methods)
    yield from (f"route /v3/{path}" for path in json_paths)
    if any(path.startswith("kv/") for path in json_paths):
        # Releases recorded the prefixes of the KV methods as routes of their own.
        yield from ("route /v3/kv", "route /v3beta/kv")
    yield from (f"peer route {path} {method}" for path, method in peer_routes.items())
    yield from (f"rpc {name}" for name in rpcs)


def metrics() -> Iterator[str]:
    """Yields the metric families and labels of a cluster with backups, and of its standby."""
    with ExitStack() as stack:
        backups = stack.enter_context(TemporaryDirectory())
        cluster = stack.enter_context(running_cluster("vard", 2, [f"--backup-dir={backups}"]))
        leader = cluster.leader()
        put(leader, "k", "v")
        with leader.connect() as connection:
            for method, key in (("PUT", "k"), ("GET", "k"), ("GET", "missing")):
                connection.request(method, f"/v2/keys/{key}")
        standby = stack.enter_context(start_server("vard", [f"--standby-of={url_of(leader)}"]))
        await_status(standby, state="following")
        texts = [get(server, "/metrics").body.decode() for server in (leader, standby)]
    for family in chain(*map(text_string_to_metric_families, texts)):
        yield f"metric {family.name} {family.type}"
        for sample in family.samples:
            yield from (f"metric {family.name} {{{label}}}" for label in sample.labels)
