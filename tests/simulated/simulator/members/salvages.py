"""Damages a member's files in the ways that disks do, and salvages them."""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

from tests.simulated.simulator.members.clients.driver import rarely
from tests.simulated.simulator.members.commands import new_path, save
from tests.simulated.simulator.members.copies import image_of
from tests.simulated.simulator.members.drills import check_content, require_all
from tests.simulated.simulator.system.disk import flip_a_bit, write_image
from vard_http._backup.archive_content import read_backup
from vard_http._backup.errors import TransferError
from vard_http._backup.salvage import salvage_member
from vard_http._storage import StorageError

NO_LOSS = "no loss was found"

_DATABASE = Path("vard.db")
_PAGE_BYTES = 4096


@rarely
async def salvage_drill(world, host, rng):
    """Without consent to gaps, or without a note of one, it has a state that the member has had."""
    image = _checkpointed(world, image_of(host))
    intact = check_content(world, salvage(world, image, allow_gaps=False))
    for _ in range(3):
        damaged = {_DATABASE: _damage(image[_DATABASE], rng)}
        try:
            content = salvage(world, damaged, allow_gaps=False)
        except TransferError, StorageError:
            world.count("damage noticed")
            with suppress(TransferError, StorageError), world.system.unchecked():
                read_backup(save(world, salvage(world, damaged, allow_gaps=True)))
            continue
        steps = check_content(world, content)
        if NO_LOSS in content.notes:
            require_all(steps, intact)


def _checkpointed(world, image):
    """In a short run, nearly all pages would otherwise be in the WAL."""
    directory = new_path(world).parent
    write_image(directory, image)
    with closing(sqlite3.connect(directory / _DATABASE)) as connection:
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    return {_DATABASE: (directory / _DATABASE).read_bytes()}


def _damage(content, rng):
    start = rng.randrange(_PAGE_BYTES, len(content), _PAGE_BYTES)
    end = start + _PAGE_BYTES
    page = content[start:end]
    return content[:start] + rng.choice((bytes(_PAGE_BYTES), flip_a_bit(page, rng))) + content[end:]


def salvage(world, image, *, allow_gaps):
    directory = new_path(world).parent
    write_image(directory, image)
    return salvage_member(directory, new_path(world).parent, allow_gaps=allow_gaps)
