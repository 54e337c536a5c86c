"""Runs `vard-http backup`, `restore` and `import`, and starts the restored clusters."""

import contextlib
import io
import json
import subprocess
import sys
from collections.abc import Iterable, Iterator

from tests.harness.clients.v2 import get
from tests.harness.paths import ROOT
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from vard_http._cli.main import main

EXACT = "--bump-revision=0"
JSON = {"Content-Type": "application/json"}
AS_ROOT = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
"""This header authenticates as root with the password "secret"."""


def spawn(*arguments: object) -> subprocess.Popen[str]:
    """Starts a `vard-http` command as a child process, with a pipe for its stderr."""
    command = [sys.executable, "-m", "vard_http", *map(str, arguments)]
    return subprocess.Popen(command, cwd=ROOT, text=True, stderr=subprocess.PIPE)


def run(*arguments: object, status: int = 0) -> str:
    """Runs a `vard-http` command in this process, checks its exit status, and returns stderr."""
    stderr = io.StringIO()
    with contextlib.redirect_stderr(stderr):
        exit_status = main([*map(str, arguments)])
    assert exit_status == status, stderr.getvalue()
    return stderr.getvalue()


def has_bump(arguments: Iterable[object]) -> bool:
    """Returns whether EXACT would contradict one of the arguments."""
    return any(str(word).startswith("--bump-revision") for word in arguments)


@contextlib.contextmanager
def cluster_created_by(size: int, command: str, *arguments: object) -> Iterator[Cluster]:
    """Runs a cluster whose data directories were created by `command`: "restore" or "import".

    A restore is exact, unless `arguments` have a --bump-revision.
    """
    if command == "restore" and not has_bump(arguments):
        arguments = (EXACT, *arguments)
    cluster = Cluster("vard", size, [STABLE_LEADER])
    flag = "--data-dir" if command == "restore" else "--into"
    try:
        for server in cluster.servers:
            data_dir = server.directory / "data"
            named = ("--name", server.endpoint.name, "--initial-cluster", cluster.initial_cluster)
            run(command, *arguments, flag, data_dir, *named)
        cluster.start()
        yield cluster
    finally:
        cluster.close()


def data_dirs(servers: Iterable[Server]) -> list[str]:
    """Returns the options with which `import` reads the directories of these members of etcd."""
    return [f"--data-dir={server.directory / 'data'}" for server in servers]


def only(cluster: Cluster) -> Server:
    """Returns the member of a single-member cluster."""
    (server,) = cluster.servers
    return server


def import_keys(source: Server, target: Server, *more: object, status: int = 0) -> str:
    """Runs `vard-http import` from one running server to another, and returns its stderr."""
    urls = ("--from", source.endpoint.client_url, "--to", target.endpoint.client_url)
    return run("import", *urls, *more, status=status)


def tree(server: Server) -> object:
    """Returns the visible v2 tree, without the indexes and times that an import cannot preserve."""

    def clean(node: dict[str, object]) -> object:
        nodes = node.get("nodes") or []
        assert isinstance(nodes, list)
        fields = {name: node.get(name) for name in ("key", "value", "dir")}
        return fields | {
            "expires": "expiration" in node,
            "nodes": [clean(child) for child in nodes],
        }

    return clean(json.loads(get(server, "/v2/keys/?recursive=true&sorted=true").body)["node"])


def enable_auth(server: Server) -> None:
    """Adds the v2 users root:secret and ann:ann, and enables v2 auth."""
    with server.connect() as connection:
        user = b'{"user":"root","password":"secret"}'
        assert connection.request("PUT", "/v2/auth/users/root", JSON, user).status == 201
        ann = b'{"user":"ann","password":"ann"}'
        assert connection.request("PUT", "/v2/auth/users/ann", JSON, ann).status == 201
        assert connection.request("PUT", "/v2/auth/enable", JSON, b"").status == 200
