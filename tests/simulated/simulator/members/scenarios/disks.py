"""The disks of three members at known moments, on which the scripts about starts begin."""

import asyncio
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from vard_http._rejoin.start import without_data

DATABASE = Path("vard.db")
NOTES = Path("vard.db-notes")


class Moment(NamedTuple):
    images: dict
    data: frozenset
    incarnation: int


class Disks(NamedTuple):
    old: Moment
    current: Moment
    backup: Path
    """It has the current data."""


async def make_disks(world):
    cluster = Cluster(world, 3, auto_rejoin=True)
    first, second, last = cluster.hosts
    cluster.boot(hosts=[first, second])
    await first.waits(f"a first start needs all members; no response from {last.peer_url}")
    last.boot()
    await cluster.serves(set())
    incarnation = first.replica.incarnation_id
    data = await cluster.write(first)
    await asyncio.sleep(0.25)
    old = Moment(cluster.images, data, incarnation)
    for api in (2, 3, 3, 2, 3, 3, 3, 3):
        data |= await cluster.write(first, api)
    backup = new_path(world)
    backup.write_bytes(await world.api.request(first, "GET", "/vard/backup"))
    await cluster.shut_down()
    return Disks(old, Moment(cluster.images, data, incarnation), backup)


def ignoring_silent_founders():
    """Lets members found a cluster as those of 0.13 do, whose directories still occur."""
    decide = without_data._without_repair
    return mock.patch.object(
        without_data, "_without_repair", lambda *facts: decide(*facts[:-1], silent=())
    )


async def found_another(cluster, hosts):
    """Founds a cluster with the same IDs on empty disks. Returns its data."""
    cluster.set(auto_rejoin=False)
    with ignoring_silent_founders():
        for host in hosts:
            host.boot({})
        await cluster.serves(set(), hosts)
    return await cluster.write(hosts[0])


def damaged(image):
    return image | {DATABASE: image[DATABASE][:5000]}


def require_kept(host):
    is_kept = DATABASE in host.image and not (host.directory / "set-aside").exists()
    require(is_kept, "intact_data_is_kept", f"{host.name} has given up its files")
