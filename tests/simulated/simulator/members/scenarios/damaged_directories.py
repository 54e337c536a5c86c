"""Damages each table of a database in turn, and checks what `salvage` saves and admits."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.salvages import NO_LOSS, salvage
from tests.simulated.simulator.members.scenarios.cluster import retaining_entries
from tests.simulated.simulator.members.scenarios.disks import DATABASE
from tests.simulated.simulator.members.scenarios.locations import data_in
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.script import suite
from tests.simulated.simulator.system.disk import flip_a_bit, write_image
from vard_http._backup.errors import TransferError
from vard_http._storage.drafts import PAGE_SIZE

_WAL = Path("vard.db-wal")

_WRITES = 24
_VALUE_SIZES = (5000, 10, 900, 900, 900)
"""Tables then have several levels and overflow pages, and some values are stored apart."""

# SQLite's format of a b-tree page.
_INTERIOR = 5
_RIGHT_CHILD = slice(8, 12)
_HEADER_BYTES = 12

_MAX_LOST = {"row_batch": 16, "value": 1, "fact": 0, "snapshot": 8, "snapshot_chunk": 8}
"""One row of each table has at most this many writes. There are 16 of v3, and 8 of v2."""

_DISPENSABLE_TABLES = (
    *("identity", "hard_state", "history", "history_packed"),
    *(table for table in _MAX_LOST if table != "value"),  # The log shares the values.
)


class _Directory:
    """The files of a member that has made `writes`, in that order."""

    def __init__(self, world, image, writes):
        self.image = image
        self._world = world
        self._writes = writes

    def with_sql(self, statement):
        directory = new_path(self._world).parent
        write_image(directory, self.image)
        with closing(sqlite3.connect(directory / DATABASE)) as connection, connection:
            connection.execute(statement)
        return {DATABASE: (directory / DATABASE).read_bytes()}

    def pages_of(self, table):
        """Returns the number of the root, and of its last child if it has one."""
        directory = new_path(self._world).parent
        write_image(directory, self.image)
        with closing(sqlite3.connect(directory / DATABASE)) as connection:
            query = "SELECT rootpage FROM sqlite_master WHERE name = ?"
            (root,) = connection.execute(query, (table,)).fetchone()
        page = self.page(root)
        return [root, int.from_bytes(page[_RIGHT_CHILD])] if page[0] == _INTERIOR else [root]

    def page(self, number):
        return self.image[DATABASE][(number - 1) * PAGE_SIZE : number * PAGE_SIZE]

    def with_page(self, number, page):
        content = self.image[DATABASE]
        offset = (number - 1) * PAGE_SIZE
        return {DATABASE: content[:offset] + page + content[offset + PAGE_SIZE :]}

    def check(self, image, damage, *, keeps_all=False):
        """Returns the data, or None if `salvage` has refused. Each API has a state that it had."""
        self._world.system.trace("nemesis", damage)
        try:
            content = salvage(self._world, image, allow_gaps=False)
        except TransferError as error:
            require(not keeps_all, "intact_data_is_kept", f"{damage}: {error}")
            return None
        data = data_in(content)
        for api in (0, 1):
            kept = [number in data for number in self._writes if number % 2 == api]
            require(kept == sorted(kept, reverse=True), "stored_state_is_exact", (damage, kept))
        admits_loss = any("missing" in note for note in content.notes)
        is_complete = data == set(self._writes)
        is_right = is_complete or (admits_loss and not keeps_all)
        require(is_right, "damage_is_noticed", (damage, sorted(data), content.notes))
        return data

    def check_with_gaps(self, image, damage, max_lost):
        content = salvage(self._world, image, allow_gaps=True)
        lost = set(self._writes) - data_in(content)
        require(NO_LOSS not in content.notes, "damage_is_noticed", damage)
        require(len(lost) <= max_lost, "intact_data_is_kept", f"{damage}: {lost} are lost")


async def _fill(cluster, *, keeps_log):
    """Returns the directory of the stopped member, and that of an earlier process, with a WAL."""
    (host,) = cluster.hosts
    writes = []
    with retaining_entries(5000 if keeps_log else 1):
        host.boot(snapshot_count=10)
        await host.serves()
        for number in range(_WRITES):
            if number == 16:
                killed = _Directory(cluster.world, host.image, list(writes))
                await host.shut_down()
                host.boot(snapshot_count=1000)
                await host.serves()
            value = b"x" * _VALUE_SIZES[number % len(_VALUE_SIZES)]
            writes += await cluster.write(host, 2 if number % 3 == 1 else 3, value)
        await host.shut_down()
    return _Directory(cluster.world, {DATABASE: host.image[DATABASE]}, writes), killed


def _damaged_row(table, rng, position=None):
    """Returns a statement that spoils the checksum of one row."""
    position = rng.random() if position is None else position
    offset = f"SELECT CAST({position} * (count(*) - 1) AS INTEGER) FROM {table}"
    row = f"SELECT rowid FROM {table} ORDER BY rowid LIMIT 1 OFFSET ({offset})"
    return f"UPDATE {table} SET crc = crc + 1 WHERE rowid = ({row})"


def _damaged_pages(directory, table, rng):
    (unused,) = directory.pages_of("change")
    for number in directory.pages_of(table):
        page = directory.page(number)
        other = rng.randrange(3, len(directory.image[DATABASE]) // PAGE_SIZE)
        contents = {
            "zeroed": bytes(PAGE_SIZE),
            "a wrong header": flip_a_bit(page[:_HEADER_BYTES], rng) + page[_HEADER_BYTES:],
            "another page": directory.page(other),
            "an empty table": directory.page(unused),
        }
        for name in rng.sample(list(contents), 2):
            yield directory.with_page(number, contents[name]), f"page {number} of {table}: {name}"


async def _has_the_whole_log(cluster, locations, rng):
    """Everything else can be rebuilt from it."""
    directory, killed = await _fill(cluster, keeps_log=True)
    directory.check(directory.image, "none", keeps_all=True)
    directory.check(directory.with_page(1, bytes(PAGE_SIZE)), "no schema", keeps_all=True)
    for table in _DISPENSABLE_TABLES:
        directory.check(directory.with_sql(_damaged_row(table, rng)), table, keeps_all=True)
    for position in (rng.uniform(0.8, 0.95), 1):
        image = directory.with_sql(_damaged_row("log", rng, position))
        require(directory.check(image, f"log at {position}"), "intact_data_is_kept", position)
        directory.check_with_gaps(image, f"log at {position}", max_lost=1)
    for image, damage in _damaged_pages(directory, "log", rng):
        directory.check(image, damage)
    killed.check(killed.image, "none, with a WAL", keeps_all=True)
    killed.check({DATABASE: killed.image[DATABASE]}, "no WAL")
    directory.check(directory.image | {_WAL: killed.image[_WAL]}, "an old WAL", keeps_all=True)


async def _has_a_snapshot(cluster, locations, rng):
    """The log has been cut, so a loss in the middle needs consent."""
    directory, _ = await _fill(cluster, keeps_log=False)
    directory.check(directory.image, "none", keeps_all=True)
    image = directory.with_sql("UPDATE fact SET crc = crc + 1")
    directory.check(image, "all metadata")
    directory.check_with_gaps(image, "all metadata", max_lost=0)
    for table in _MAX_LOST:
        for position in (0, rng.choice((rng.random(), 1))):
            image = directory.with_sql(_damaged_row(table, rng, position))
            if directory.check(image, f"{table} at {position}") is None:
                directory.check_with_gaps(image, table, max_lost=_MAX_LOST[table])
        for image, damage in _damaged_pages(directory, table, rng):
            directory.check(image, damage)
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.


async def _was_restored(cluster, locations, rng):
    """Its first snapshot has the v3 data too."""
    (host,) = cluster.hosts
    host.boot()
    await host.serves()
    writes = [number for api in (3, 2, 3) for number in await cluster.write(host, api)]
    backup = new_path(cluster.world)
    backup.write_bytes(await cluster.world.api.request(host, "GET", "/vard/backup"))
    cluster.restore(host, backup)
    unused = _Directory(cluster.world, host.image, list(writes))
    unused.check(unused.image, "none", keeps_all=True)
    unused.check(unused.with_sql(_damaged_row("snapshot_chunk", rng, 1)), "the last chunk")
    host.boot()
    await host.serves()
    writes += [number for api in (2, 3) for number in await cluster.write(host, api)]
    await host.shut_down()
    directory = _Directory(cluster.world, {DATABASE: host.image[DATABASE]}, writes)
    directory.check(
        directory.with_sql(_damaged_row("generation", rng)), "generation", keeps_all=True
    )
    for table in ("row_batch", "fact", "snapshot_chunk"):
        directory.check(directory.with_sql(_damaged_row(table, rng)), table)


CASES = suite(
    "damaged_directories", BackupScenario, (_has_the_whole_log, _has_a_snapshot, _was_restored)
)
