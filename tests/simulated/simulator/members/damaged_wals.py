"""Tears, damages and loses a member's WAL, in copies of its directory."""

from contextlib import suppress
from pathlib import Path

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.clients.driver import rarely
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.copies import from_image, image_of
from tests.simulated.simulator.members.drills import check_content, require_all
from tests.simulated.simulator.members.salvages import NO_LOSS, salvage
from tests.simulated.simulator.system.disk import flip_a_bit, write_image
from vard_http._backup.errors import TransferError
from vard_http._storage import StorageError
from vard_http._storage.files import check_files

_DATABASE = Path("vard.db")
_WAL = Path("vard.db-wal")

# SQLite's format. A frame is a header and a page.
_HEADER_BYTES = 32
_SALTS = slice(16, 24)
_FRAME_HEADER_BYTES = 24
_FRAME_BYTES = _FRAME_HEADER_BYTES + 4096
_FRAME_COMMIT = slice(4, 8)
_FRAME_SALTS = slice(8, 16)


@rarely
async def wal_drill(world, host, rng):
    image = image_of(host)
    ends = _transaction_ends(image.get(_WAL, b""))
    if len(ends) >= 3:
        _check_damage(world, image, ends, rng)
        _check_torn(world, image, ends, rng)
        world.count("WAL damaged")


def _transaction_ends(wal):
    ends = []
    for start in range(_HEADER_BYTES, len(wal) - _FRAME_BYTES + 1, _FRAME_BYTES):
        header = wal[start : start + _FRAME_HEADER_BYTES]
        if header[_FRAME_SALTS] != wal[_SALTS]:
            break
        if any(header[_FRAME_COMMIT]):
            ends.append(start + _FRAME_BYTES)
    return ends


def _flip_in_page(wal, first, end, rng):
    start = rng.randrange(first, end, _FRAME_BYTES) + _FRAME_HEADER_BYTES
    stop = start + _FRAME_BYTES - _FRAME_HEADER_BYTES
    return wal[:start] + flip_a_bit(wal[start:stop], rng) + wal[stop:]


def _check_damage(world, image, ends, rng):
    """No crash explains these, so no write may be lost in silence."""
    wal = image[_WAL]
    intact = check_content(world, from_image(world, image, "backup"))
    damaged = (
        image | {_WAL: _flip_in_page(wal, _HEADER_BYTES, ends[-2], rng)},
        image | {_WAL: flip_a_bit(wal[:_HEADER_BYTES], rng) + wal[_HEADER_BYTES:]},
        image | {_WAL: wal[: rng.choice((0, _HEADER_BYTES))]},
        {name: content for name, content in image.items() if name != _WAL},
    )
    for each in rng.sample(damaged, 2):
        try:
            content = from_image(world, each, "backup")
        except TransferError, StorageError:
            world.count("damage noticed")
        else:
            require_all(check_content(world, content), intact)
    with suppress(TransferError, StorageError):
        with world.system.unchecked():
            content = salvage(world, rng.choice(damaged), allow_gaps=rng.random() < 0.3)
        if NO_LOSS in content.notes:
            require_all(check_content(world, content), intact)


def _check_torn(world, image, ends, rng):
    """A power cut can keep any frames of the last transaction, and a start must remove them all.

    Behind a shorter transaction that is torn too, they would look like durable writes.
    """
    *_, start, end = ends
    wal = image[_WAL][:end]
    torn = _flip_in_page(wal, start, end, rng)
    directory = new_path(world).parent
    write_image(directory, image | {_WAL: torn})
    check_files(directory / _DATABASE)
    kept = (directory / _WAL).read_bytes()
    require(kept == wal[:start], "intact_data_is_kept", f"{len(kept)} bytes of a WAL, not {start}")
