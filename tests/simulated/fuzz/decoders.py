"""Targets that mutate stored data: v2 commands, log batches, v2 snapshots (dumps) and backups.

A dump's checksums would catch every mutation, so dumps are also tried with recomputed checksums.
"""

import contextlib
from io import BytesIO
from typing import NamedTuple
from zlib import crc32

import msgspec
from hypothesis import strategies as st

from tests.harness.in_process.v2_snapshots import digest
from tests.harness.samples.backup_content import sample_content
from tests.harness.samples.storage import entries
from tests.simulated.fuzz.member import NOW
from tests.simulated.fuzz.mutations import Edit, edited, edits, mutated
from tests.simulated.fuzz.target import Target
from vard_http._backup import TransferError
from vard_http._backup.archive import ArchiveReader, write_archive
from vard_http._statemachine import ServerMachine, UnknownCommand
from vard_http._statemachine.v2 import (
    CompareAndDelete,
    CompareAndSwap,
    Create,
    Delete,
    Event,
    QuorumGet,
    Set,
    Store,
    StoreSnapshotError,
    Sync,
    Update,
)
from vard_http._statemachine.vard_sessions import ClientRequest
from vard_http._storage.codec import decode_configuration, decode_entries
from vard_http._storage.codec import encode as encode_entries

_path = st.sampled_from((b"/1", b"/1/a", b"/1/a/b", b"/", b"/0/x", b"/1/keys/3", b"/1/\xff", b"a"))
_value = st.binary(max_size=5)
_time = st.sampled_from((0, 1, NOW, NOW + 1, -1, 2**63, -(2**63), 2**64 - 1))
_expiry = st.none() | _time
_index = st.integers(0, 70) | st.just(2**64 - 1)
_COMMANDS = st.one_of(
    st.builds(Set, _time, _path, _value, st.booleans(), _expiry, st.booleans()),
    st.builds(Create, _time, _path, _value, st.booleans(), st.booleans(), _expiry),
    st.builds(Update, _time, _path, _value, _expiry, st.booleans()),
    st.builds(CompareAndSwap, _time, _path, _value, st.none() | _value, _index, _expiry),
    st.builds(Delete, _time, _path, st.booleans(), st.booleans()),
    st.builds(CompareAndDelete, _time, _path, st.none() | _value, _index),
    st.builds(QuorumGet, _time, _path, st.booleans(), st.booleans()),
    st.builds(Sync, _time),
    st.builds(
        ClientRequest,
        _time,
        st.sampled_from((b"1" * 16, b"2" * 16)),
        _index,
        st.sampled_from(("get", "put", "del", "cas", "cad")),
        _path | _value,
        _value,
        st.none() | _value,
    ),
).map(ServerMachine().encode)

_CONTENT = sample_content()
_CHUNKS = tuple(_CONTENT.chunks())
_DIGEST = digest(_CONTENT.store)
_BACKUP = b"".join(write_archive(_CONTENT.header, _CHUNKS))


def check_commands(log: list[bytes]) -> None:
    """Checks that a decodable command can be applied, and that any other changes nothing."""
    machine = ServerMachine()
    machine.restore(_CHUNKS)
    for data in log:
        before = machine.digest()
        try:
            command = machine.decode(data)
        except UnknownCommand, ValueError:
            assert machine.digest() == before
            continue
        outcome = machine.apply(1, command)
        if isinstance(outcome, Event):
            assert msgspec.json.decode(outcome.to_json())
    copy = ServerMachine()
    copy.restore(machine.freeze())
    assert copy.digest() == machine.digest()


def check_rows(data: bytes) -> None:
    """Checks that the log's decoders return a value or raise a documented error."""
    for read in (decode_entries, decode_configuration):
        with contextlib.suppress(msgspec.DecodeError, RecursionError):
            read(data)


class AlteredDump(NamedTuple):
    """Describes the order of a dump's chunks, and the edits to the chunk `number`."""

    order: list[int]
    number: int
    changes: list[Edit]
    fix_checksum: bool


def check_dump(altered: AlteredDump) -> None:
    """Checks that a dump is rejected or loaded unchanged.

    With a recomputed checksum it may load with other content, but the store must be usable.
    """
    chunks = list(_CHUNKS)
    index = altered.number % len(chunks)
    body = edited(chunks[index][4:], altered.changes)
    checksum = crc32(body).to_bytes(4, "big") if altered.fix_checksum else chunks[index][:4]
    chunks[index] = checksum + body
    chunks = [chunks[number % len(chunks)] for number in altered.order] or chunks
    store = Store()
    before = digest(store)
    try:
        store.restore(chunks)
    except StoreSnapshotError:
        assert digest(store) == before, "half a dump was loaded"
        return
    assert altered.fix_checksum or digest(store) == _DIGEST
    # The root is the only directory that an edit cannot rename.
    store.get(b"/", recursive=True, sorted=True, now=NOW).to_json()


def check_backup(data: bytes) -> None:
    """Checks that a backup is read if it is unchanged, and rejected otherwise."""
    try:
        reader = ArchiveReader(BytesIO(data), "file")
        chunks = list(reader.chunks())
    except TransferError:
        assert data != _BACKUP
        return
    assert data == _BACKUP
    assert tuple(chunks) == _CHUNKS


_ORDERS: st.SearchStrategy[list[int]] = st.just([]) | st.lists(st.integers(0, 9), max_size=6)

TARGETS = (
    Target("commands", st.lists(mutated(_COMMANDS, max_edits=2), max_size=8), check_commands, 400),
    Target(
        "log-rows",
        mutated(st.just(encode_entries(entries(1, 5)))) | st.binary(max_size=60),
        check_rows,
        500,
    ),
    Target(
        "dump",
        st.builds(AlteredDump, _ORDERS, st.integers(0, 9), edits(), st.booleans()),
        check_dump,
        500,
    ),
    Target("backup", mutated(st.just(_BACKUP)), check_backup, 300),
)
