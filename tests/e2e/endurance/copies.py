"""Checks after the last write that the members, the standby and a restore have the same keys."""

from collections.abc import Mapping
from typing import Any

from tests.e2e.endurance.apis import V2, V3, Api, Standby
from tests.e2e.endurance.secure_site import SecureSite
from tests.e2e.endurance.site import PASSWORD, Site, eventually, run_command
from tests.e2e.endurance.workload import DIRECTORY
from tests.e2e.faults.checks import Verdict, expect_none
from tests.harness.servers.processes import Server

LAST_WRITE = "last"
"""Each API ends with a write of this name. A copy that has it must have everything."""

Dump = Mapping[str, Any]


async def check_copies(site: Site) -> list[Verdict]:
    """Compares every key of each copy with the first member. Raises Stuck."""
    verdicts = []
    originals: dict[str, Dump] = {}
    for api in (V2, V3):
        for member in site.members:
            dump = await _dump_when_complete(api(**site.access(api.name, member, user="root")))
            original = originals.setdefault(api.name, dump)
            if dump is not original:
                verdicts.append(compare(f"{api.name}: {member.name} equals n1", original, dump))
    if isinstance(site, SecureSite):
        copy = await _dump_when_complete(Standby(**site.access("v3", *site.standbys, user="root")))
        verdicts.append(compare("v3: the standby is exact", originals["v3"], copy))
        await eventually("the standby has verified itself", site.verify_standby)

    restored: dict[str, Dump] = {}

    async def has_last_writes() -> bool:
        restored.update(await _restore(site))
        return all(DIRECTORY + LAST_WRITE in dump for dump in restored.values())

    await eventually("the backup has the last writes", has_last_writes)
    return verdicts + [
        compare(f"{name}: the restore is exact", originals[name], dump)
        for name, dump in restored.items()
    ]


def compare(name: str, original: Dump, copy: Dump) -> Verdict:
    differences = [
        f"{key} is {copy.get(key)}, not {original.get(key)}"
        for key in sorted({*original, *copy})
        if original.get(key) != copy.get(key)
    ]
    return expect_none(name, differences, f"{len(original)} keys")


async def _dump(api: Api) -> Dump:
    dump: dict[str, Any] = {}

    async def read() -> bool:
        dump.update(await api.dump())
        return True

    await eventually(f"{api.client.endpoints[0]} responds", read)
    return dump


async def _dump_when_complete(api: Api) -> Dump:
    async def has_last_write() -> bool:
        return DIRECTORY + LAST_WRITE in await api.dump()

    async with api.client:
        await eventually(f"{api.client.endpoints[0]} has the last write", has_last_write)
        return await _dump(api)


async def _restore(site: Site) -> dict[str, Dump]:
    """Restores the newest state of the backup as a new member, and returns its keys by API."""
    with Server("vard") as server:
        data = server.directory / "data"
        cluster = f"--initial-cluster=default={server.endpoint.peer_url}"
        backup = await site.latest_backup()
        await run_command("vard-http", "restore", backup, f"--data-dir={data}", cluster)
        server.spawn()
        root = {"username": "root", "password": PASSWORD} if isinstance(site, SecureSite) else {}
        dumps = {}
        for kind in (V2, V3):
            api = kind(endpoints=server.endpoint.client_url, **root)
            async with api.client:
                dumps[api.name] = await _dump(api)
        return dumps
