"""Returns the current and the recorded public surface, each as a set of lines."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from tests.harness.cluster import running_cluster
from tests.harness.tables import tables
from tests.harness.v3 import put

RECORD = Path(__file__).with_name("surface.txt")


def recorded() -> set[str]:
    return set(RECORD.read_text("utf-8").splitlines())


def current() -> set[str]:
    extract = [sys.executable, "-P", str(Path(__file__).with_name("extract.py"))]
    printed = subprocess.run(extract, stdout=subprocess.PIPE, text=True, check=True).stdout
    return {*printed.splitlines(), *routes_and_rpcs(), *metrics()}


def routes_and_rpcs() -> Iterator[str]:
    routes, rpcs, json_paths, subtrees, _ = tables()
    for base, methods in routes.items():
        for path in (base, f"{base}/") if base in subtrees else (base,):
            yield f"route {path}"
            yield from (f"route {path} {method}" for method in methods)
    yield from (f"route /v3/{path}" for path in json_paths)
    if any(path.startswith("kv/") for path in json_paths):
        # Releases recorded the prefixes of the KV methods as routes of their own.
        yield from ("route /v3/kv", "route /v3beta/kv")
    yield from (f"rpc {name}" for name in rpcs)


def metrics() -> Iterator[str]:
    """Yields the metric families and labels of a cluster that has served requests of both APIs."""
    with running_cluster("vard", 2) as cluster:
        leader = cluster.leader()
        put(leader, "k", "v")
        with leader.connect() as connection:
            for method, key in (("PUT", "k"), ("GET", "k"), ("GET", "missing")):
                connection.request(method, f"/v2/keys/{key}")
            text = connection.request("GET", "/metrics").body.decode()
    for family in text_string_to_metric_families(text):
        yield f"metric {family.name} {family.type}"
        for sample in family.samples:
            yield from (f"metric {family.name} {{{label}}}" for label in sample.labels)
