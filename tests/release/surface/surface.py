"""Returns the current and the recorded public surface, each as a set of lines."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

from prometheus_client.parser import text_string_to_metric_families

from tests.harness.clients.v2 import get
from tests.harness.clients.v3 import put
from tests.harness.paths import ROOT
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import await_status, url_of
from tests.harness.tables import tables
from tests.release.surface.extract import commands, python_names

RECORD = Path(__file__).with_name("surface.txt")


def recorded() -> set[str]:
    return set(RECORD.read_text("utf-8").splitlines())


def current() -> set[str]:
    return {
        *(f"python {line}" for line in python_names()),
        *(f"command {line}" for line in commands()),
        *routes_and_rpcs(),
        *metrics(),
    }


def is_announced(line: str) -> bool:
    """Returns whether the next release's table of removed names covers a line of the record."""
    next_release = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
    table = next_release.partition("### Removed")[2].partition("\n### ")[0]
    first_cells = " ".join(re.findall(r"(?m)^\|([^|]+)", table))
    names = (name.removesuffix("()") for name in re.findall(r"`([^`]+)`", first_cells))
    return any(re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", line) for name in names)


def routes_and_rpcs() -> Iterator[str]:
    routes, rpcs, json_paths, subtrees, _, peer_routes = tables()
    for base, methods in routes.items():
        for path in (base, f"{base}/") if base in subtrees else (base,):
            yield f"route {path}"
            yield from (f"route {path} {method}" for method in methods)
    yield from (f"route /v3/{path}" for path in json_paths)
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
