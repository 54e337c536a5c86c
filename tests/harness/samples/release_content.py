"""Writes the sample data of a release, and summarizes what a member serves."""

import hashlib
import json
import random

from loadtest.releases import ARCHIVES, has_v3, version_key
from tests.harness.clients import v3
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v2 import list_keys, write
from tests.harness.samples.upgrade_data import compact, current_revision, hash_kv
from vard_http._protobuf.messages import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest

FLAGS = ["--snapshot-count=50", "--bcrypt-cost=4"]
LEASE = 7
CENTURY_SECONDS = 100 * 365 * 24 * 3600
PREFIX = {"key": v3.to_base64("/app/"), "range_end": v3.to_base64("/app0")}


def fill(server, version):
    """Leaves a snapshot, and after it a log that ends in concurrent writes, which form batches."""
    rng = random.Random(1)
    for number in range(60):
        write(server, f"app/{number % 4}/{number % 25}", f"välue {number}" * number)
    write(server, "expiring", "v", ttl=CENTURY_SECONDS)
    if not has_v3(version):
        return
    v3.post_v3(server, "lease/grant", ID=LEASE, TTL=CENTURY_SECONDS)
    with Rpc(server) as rpc:
        for _ in range(30):
            rpc.start(*_random_write(rng)).result()
    compact(server, current_revision(server) - 5)
    v3.enable_auth(server)
    with Rpc(server, v3.log_in(server, "root")) as rpc:
        for call in [rpc.start(*_random_write(rng)) for _ in range(30)]:
            call.result()


def expected_content(version):
    """Returns what `summarize` gave when the release itself served its data."""
    return json.loads((ARCHIVES / version / "expected.json").read_text())["content"]


def dump_names(version):
    """Returns the names of the dumps that are archived with a release."""
    apis = ("v2", "v3") if version_key(version) >= (0, 7) else ("v2",)
    return [f"{api}.{suffix}" for api in apis for suffix in ("json", "yaml")]


def _random_write(rng):
    first, second = (b"/app/%d" % number for number in rng.sample(range(20), 2))
    put = PutRequest(first, rng.randbytes(4) * rng.choice((0, 3, 2000)), rng.choice((0, LEASE)))
    delete = DeleteRangeRequest(second)
    both = TxnRequest(success=[RequestOp(request_put=put), RequestOp(request_delete_range=delete)])
    return rng.choice(
        [("KV/Put", put), ("KV/Put", put), ("KV/DeleteRange", delete), ("KV/Txn", both)]
    )


def summarize(server, version):
    """Leaves out the key history, which expires by the clock."""
    token = v3.log_in(server, "root") if has_v3(version) else ""
    v2_keys = list_keys(server, token=token)
    summary = {"v2 keys": len(v2_keys), "v2 SHA-256": digest(v2_keys)}
    if not has_v3(version):
        return summary

    def call(path, **message):
        return v3.post_v3(server, path, token=token, **message)

    revision = current_revision(server, token)
    past = [call("kv/range", **PREFIX, revision=at + 1).get("kvs") for at in range(revision)]
    return summary | {
        "revision": revision,
        "HashKV": hash_kv(server, token),
        "v3 keys": len(past[-1]),
        "v3 SHA-256 over all revisions": digest(past),
        "leased keys": sorted(call("lease/timetolive", ID=LEASE, keys=True)["keys"]),
        "users": call("auth/user/list")["users"],
        "roles": call("auth/role/list")["roles"],
    }


def digest(value):
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
