"""Reads what a backup holds, and waits for one."""

import contextlib
import io
import json
import re
import tempfile
import urllib.request
from pathlib import Path

import pyrage

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.servers.transfers import EXACT, run
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._backup.stopped_member import read_member
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.appliers import chunk_kind, decode_chunk
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2.tree import Directory
from vard_http.client import v3 as v3_client


def new_key(path):
    """Writes an identity file, and returns its recipient."""
    identity = pyrage.x25519.Identity.generate()
    path.write_text(f"# a comment\n{identity}\n")
    return str(identity.to_public())


def fetch(url, body=None):
    with urllib.request.urlopen(url, body, timeout=TIMEOUT_SECONDS) as response:
        return response.read().decode()


def metric(url, name):
    return float(re.search(rf"^vard_backup_{name}\b.* (\S+)$", fetch(f"{url}/metrics"), re.M)[1])


def wait_until_shipped(url):
    """Waits until the backup has all that the member at `url` has applied."""
    wait_until(lambda: metric(url, "age_seconds") == 0)


def inspect(*arguments, status=0):
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())) as output:
        run("inspect", "--json", *arguments, status=status)
    return json.loads(output.buffer.getvalue())


def restored(*arguments):
    """Runs `vard-http restore`, and returns what the new data directory holds."""
    with tempfile.TemporaryDirectory() as directory:
        run("restore", EXACT, *arguments, "--data-dir", directory)
        return state_in(Path(directory))


def state_in(data_dir):
    content = read_member(data_dir)
    v3 = V3Applier(MemoryRows())
    v3.restore(decode_chunk(each) for each in content.chunks() if chunk_kind(each) == v3.kinds[0])
    revisions = v3.store.revisions
    live = [
        decode(KeyValue, revisions.newest(item))
        for item in revisions.first_live(b"\0", b"\0", 10**6)
    ]
    children = content.store.peek(b"/1").children
    v2_nodes = {name: node for name, node in children.items() if not isinstance(node, Directory)}
    return {
        "revision": revisions.revision,
        "keys": {kv.key.decode(): (kv.value.decode(), kv.mod_revision, kv.lease) for kv in live},
        "leases": {lease.id for lease in v3.store.leases},
        "users": set(v3.store.auth.users),
        "v2": {name.decode(): node.value.decode() for name, node in v2_nodes.items()},
    }


def put(server, key, value="value"):
    with v3_client.Client([server.endpoint]) as client:
        client.put(key, value)


def ship(server, keys):
    """Puts each key into a segment of its own."""
    wait_until_shipped(server.endpoint)
    for key in keys:
        put(server, key)
        wait_until_shipped(server.endpoint)


def keys(*arguments):
    return "".join(restored(*arguments)["keys"])


def rejection(*arguments, status=1):
    """Returns the message of a restore that must fail."""
    with tempfile.TemporaryDirectory() as directory:
        return run("restore", EXACT, *arguments, "--data-dir", directory, status=status)
