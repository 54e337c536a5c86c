"""Opens the data directory of each earlier release, with crashes during its conversion.

The model knows none of these states. They must equal what the release itself has reported.
"""

import asyncio
import functools
import json
import tempfile
from base64 import b64encode
from pathlib import Path

from loadtest.releases import VERSIONS, has_v3, unpack
from tests.harness.samples.release_content import LEASE, digest, expected_content
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.oracle.plain import key_value
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.system.disk import read_image
from vard_http._protobuf import administration as admin
from vard_http._protobuf.messages import RangeRequest

V3_ROOT = "Basic " + b64encode(b"root:root").decode()
"""Only v3 has users in these directories, so v2 admits only v3's root."""


@functools.cache
def _image(version):
    with tempfile.TemporaryDirectory() as directory:
        return read_image(unpack(version, Path(directory), "killed") / "data")


async def open_old_directories(world, rng):
    """Call it before the oracle starts."""
    for version in VERSIONS[:-1]:  # The last release runs in the simulator itself.
        site = Site(world, "old", "127.0.6", 1, {"election-timeout": 500})
        (host,) = site.hosts
        host.is_copy = True
        host.flags["name"] = "default"
        host.flags["initial-cluster"] = f"default={host.peer_url}"
        host.set_disk(_image(version))
        if rng.random() < 0.2:
            path = new_path(world)
            run_command("backup", "--data-dir", host.directory, path)
            host.set_disk({})
            cluster = f"--initial-cluster={host.flags['initial-cluster']}"
            run_command("restore", "--bump-revision=0", path, "--data-dir", host.directory, cluster)
        host.start()
        if rng.random() < 0.7:
            await asyncio.sleep(rng.choice((0.003, 0.02, 1)) * rng.random())
            host.kill(loses_power=world.choices.has_power_cuts)
        await site.until_serving()
        expected = expected_content(version)
        found = await _summarize_v2(world, host)
        if has_v3(version):
            found |= await _summarize_v3(world, host)
        require(found == expected, "old_data_is_kept", f"{version}: {found}, not {expected}")
        host.set_disk({})
        world.count("old directory opened")


async def _summarize_v2(world, host):
    target = "/v2/keys/?recursive=true&quorum=true"
    listing = await world.api.request(host, "GET", target, token=V3_ROOT)
    nodes = [json.loads(listing)["node"]]
    keys = {}
    for node in nodes:
        nodes += node.get("nodes", ())
        if not node.get("dir"):
            keys[node["key"].lstrip("/")] = (node["value"], node["modifiedIndex"])
    return {"v2 keys": len(keys), "v2 SHA-256": digest(keys)}


async def _summarize_v3(world, host):
    async def post(path, **message):
        body = await world.api.request(host, "POST", f"/v3/{path}", message, token=token)
        return json.loads(body)

    login = admin.AuthenticateRequest("root", "root")
    token = (await world.api.call(host, "Auth/Authenticate", login)).token
    host.site.tokens["root"] = token
    hashed = await world.api.call(host, "Maintenance/HashKV", admin.HashKVRequest())
    revision = hashed.header.revision
    past = [await _read_as_json(world, host, at + 1) for at in range(revision)]
    return {
        "revision": revision,
        "HashKV": hashed.hash,
        "v3 keys": len(past[-1]),
        "v3 SHA-256 over all revisions": digest(past),
        "leased keys": sorted((await post("lease/timetolive", ID=LEASE, keys=True))["keys"]),
        "users": (await post("auth/user/list"))["users"],
        "roles": (await post("auth/role/list"))["roles"],
    }


async def _read_as_json(world, host, revision):
    """The gateway itself takes far longer to simulate."""
    try:
        read = await world.api.call(host, "KV/Range", RangeRequest(b"/app/", b"/app0", 0, revision))
    except Failed:
        return None  # It is compacted.
    return [
        {
            name: b64encode(value).decode() if isinstance(value, bytes) else str(value)
            for name, value in key_value(each)._asdict().items()
            if value
        }
        for each in read.kvs
    ] or None
