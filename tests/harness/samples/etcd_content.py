"""Fills a real etcd with every kind of v2 data, and records what it then serves.

The import tests compare an imported cluster with that record.
`python -m tests.harness.samples.etcd_content` regenerates the files in tests/data/etcd-3.4.23.
"""

import io
import json
import tarfile
from pathlib import Path
from typing import Any

import msgspec

from tests.harness.clients.v2 import get, watcher_count
from tests.harness.clients.wire import FORM, open_watch
from tests.harness.paths import DATA
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.waiting import wait_until

RECORDED = DATA / "etcd-3.4.23"

REQUESTS = (
    ("PUT", "/v2/keys/a/plain", b"value=1"),
    ("PUT", "/v2/keys/a/plain", b"value=2"),
    ("PUT", "/v2/keys/a/unicode%20%E2%98%83", "value=Grüße+%26+<tags>".encode()),
    ("PUT", "/v2/keys/a/bytes", b"value=%FF%FE%00"),
    ("PUT", "/v2/keys/a/empty", b"value="),
    ("PUT", "/v2/keys/d/empty", b"dir=true"),
    ("PUT", "/v2/keys/d/gone/deep/key", b"value=x"),
    ("DELETE", "/v2/keys/d/gone?recursive=true", b""),
    ("PUT", "/v2/keys/cas", b"value=1"),
    ("PUT", "/v2/keys/cas", b"value=2&prevValue=1"),
    ("PUT", "/v2/keys/cas", b"value=3&prevValue=1"),
    ("PUT", "/v2/keys/cad", b"value=1"),
    ("DELETE", "/v2/keys/cad?prevValue=1", b""),
    ("PUT", "/v2/keys/once", b"value=1&prevExist=false"),
    ("PUT", "/v2/keys/once", b"value=2&prevExist=false"),
    ("PUT", "/v2/keys/once", b"value=2&prevExist=true"),
    ("POST", "/v2/keys/queue", b"value=job"),
    ("POST", "/v2/keys/queue", b"value=job"),
    ("PUT", "/v2/keys/_hidden/key", b"value=unseen"),
    ("PUT", "/v2/keys/short", b"value=gone&ttl=0"),
    ("PUT", "/v2/keys/ttl/long", b"value=1&ttl=100000000"),
    ("PUT", "/v2/keys/ttl/long", b"ttl=200000000&refresh=true&prevExist=true"),
    ("PUT", "/v2/keys/ttl/dir", b"dir=true&ttl=300000000"),
    ("PUT", "/v2/keys/ttl/dir/key", b"value=1"),
    ("PUT", "/v2/keys/ttl/endless", b"value=1&ttl=9223372036"),
    ("GET", "/v2/keys/a?quorum=true", b""),
    ("DELETE", "/v2/keys/not-there", b""),
)
ACCOUNTS = (
    (
        "/v2/auth/roles/reader",
        b'{"role":"reader","permissions":{"kv":{"read":["/a/*"],"write":[]}}}',
    ),
    ("/v2/auth/users/root", b'{"user":"root","password":"secret"}'),
    ("/v2/auth/users/ann", b'{"user":"ann","password":"ann","roles":["reader"]}'),
)


class Observed(msgspec.Struct, frozen=True):
    """Records a server's index, its visible and hidden trees, its users and its roles.

    `events` maps each index in the history to the event that a watch from that index receives.
    """

    index: int
    tree: str
    hidden: str
    users: str
    roles: str
    events: dict[int, str]


def populate(server: Server, rounds: int = 2) -> None:
    """Sends REQUESTS `rounds` times, creates ACCOUNTS, and waits for the key with TTL 0 to
    expire."""
    with server.connect() as connection:
        for _ in range(rounds):
            for method, target, body in REQUESTS:
                connection.request(method, target, {"Content-Type": FORM} if body else {}, body)
        for target, body in ACCOUNTS:
            response = connection.request("PUT", target, {"Content-Type": "application/json"}, body)
            assert response.status in (200, 201), response
    wait_until(lambda: get(server, "/v2/keys/short").status == 404, "a key expires")


def observe(server: Server) -> Observed:
    """Records what the server serves. It must be idle, and have no other watchers."""
    tree = get(server, "/v2/keys/?recursive=true&sorted=true&quorum=true")
    index = int(tree.head.get("X-Etcd-Index") or 0)
    return Observed(
        index=index,
        tree=tree.body.decode(),
        hidden=get(server, "/v2/keys/_hidden?recursive=true&sorted=true").body.decode(),
        users=get(server, "/v2/auth/users").body.decode(),
        roles=get(server, "/v2/auth/roles").body.decode(),
        events=_events(server, index),
    )


def _events(server: Server, index: int) -> dict[int, str]:
    """Returns the first event from each index, and stops at the first index that has none."""
    by_index: dict[int, str] = {}
    for since in range(1, index):
        by_index[since] = first_event(server, since)
        if not by_index[since]:
            break
    return by_index


def first_event(server: Server, since: int) -> str:
    """Returns the first event at or after index `since`, or "" if the watch would have to wait."""
    watch = open_watch(server.port, f"/v2/keys/?wait=true&recursive=true&waitIndex={since}")
    with watch.connection:
        # A watch that finds no event in the history is registered before its headers are sent.
        if watcher_count(server) == 0:
            return watch.wait_end().body.decode()
    wait_until(lambda: watcher_count(server) == 0, "the watch is removed")
    return ""


def without_ttl(body: str) -> Any:
    """Parses a response body and removes each `ttl`, which depends on the time of the response."""

    def clean(node: Any) -> Any:
        if isinstance(node, dict):
            return {name: clean(part) for name, part in node.items() if name != "ttl"}
        return [clean(part) for part in node] if isinstance(node, list) else node

    return clean(json.loads(body)) if body else None


def change_members(server: Server) -> None:
    """Adds a member that never starts, changes its peer URL, and removes it."""
    headers = {"Content-Type": "application/json"}
    with server.connect() as connection:
        urls = [f'{{"peerURLs":["http://127.0.0.1:{port}"]}}'.encode() for port in (1, 2)]
        added = connection.request("POST", "/v2/members", headers, urls[0])
        assert added.status == 201, added
        member = "/v2/members/" + json.loads(added.body)["id"]
        assert connection.request("PUT", member, headers, urls[1]).status == 204
        assert connection.request("DELETE", member, {}).status == 204


def wait_applied(cluster: Cluster) -> None:
    """Waits until every member has applied all writes that were acknowledged so far."""
    for server in cluster.servers:
        assert get(server, "/v2/keys/?quorum=true").status == 200


def pack(data_dir: Path) -> bytes:
    """Returns an archive of a data directory's snapshots and WAL, without the preallocated
    space."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz") as archive:
        for path in sorted(data_dir.glob("member/*/*")):
            if path.suffix not in (".snap", ".wal") or path.name.startswith("0.tmp"):
                continue
            content = path.read_bytes()
            if path.suffix == ".wal":
                # Zeros mark the end of the WAL, whose records are aligned to 8 bytes.
                content = content.rstrip(b"\0") + bytes(64)
                content += bytes(-len(content) % 8)
            header = tarfile.TarInfo(str(path.relative_to(data_dir)))
            header.size = len(content)
            archive.addfile(header, io.BytesIO(content))
    return packed.getvalue()


def _record(name: str, server: Server, data_dir: Path) -> None:
    observed = observe(server)
    server.kill()
    (RECORDED / f"{name}.tar.xz").write_bytes(pack(data_dir))
    (RECORDED / f"{name}.json").write_bytes(
        msgspec.json.format(msgspec.json.encode(observed), indent=1) + b"\n"
    )


def _main() -> None:
    with start_server("etcd", ["--snapshot-count=25"]) as server:
        populate(server)
        _record("single", server, server.directory / "data")
    with start_server("etcd") as server:
        populate(server, 1)
        _record("log-only", server, server.directory / "data")
    flags = ["--snapshot-count=40", "--strict-reconfig-check=false"]
    with running_cluster("etcd", 3, flags) as cluster:
        populate(cluster.servers[0])
        change_members(cluster.servers[0])
        wait_applied(cluster)
        follower = cluster.followers()[0]
        _record("cluster", follower, follower.directory / "data")


if __name__ == "__main__":
    _main()
