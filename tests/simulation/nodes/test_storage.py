"""Checks that the simulated storage behaves like the real one, even after restarts."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random

import pytest

from tests.simulation.nodes.disk import Disk, Image
from tests.simulation.nodes.storage import SimulatedStorage
from vard_http.raft import NORMAL, Configuration, Entry, HardState, SnapshotMeta
from vard_http.storage import (
    Durable,
    Identity,
    SnapshotWriter,
    Storage,
    StorageFailed,
    log,
    open_storage,
)

IDENTITY = Identity(1, 2, "n")
VOTERS = Configuration((1, 2, 3))
STEPS = 120


class FakeHardware:
    """This hardware and observer does nothing, except that it fails writes if `works` is false."""

    write_seconds = 0.0
    works = True

    def writing(self) -> bool:
        return self.works

    def written(self) -> None: ...
    def synced(self) -> None: ...
    def count_event(self, what: str) -> None: ...
    def appending(self, entries: Sequence[Entry], hard_state: HardState | None) -> None: ...
    def appended(self, entries: Sequence[Entry], hard_state: HardState | None) -> None: ...


def simulated(disk: Disk, hardware: FakeHardware | None = None) -> SimulatedStorage:
    hardware = hardware or FakeHardware()
    return SimulatedStorage(disk, IDENTITY, hardware, hardware)


class StoragePair:
    """A Pair performs each operation on the real and the simulated storage, and compares them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.disk = Disk()
        self.open()
        self.writers: tuple[SnapshotWriter, ...] | None = None

    def open(self) -> None:
        self.both: tuple[Storage, ...] = (
            open_storage(self.directory, IDENTITY),
            simulated(self.disk),
        )
        self.compare()

    def restart(self) -> None:
        for storage in self.both:
            storage.close()
        self.writers = None
        self.open()

    def do(self, act: Callable[[Storage], object]) -> object:
        """Runs `act` on both storages, and returns their common result, or ValueError."""
        real, fake = [outcome(partial(act, storage)) for storage in self.both]
        assert real == fake
        return real

    def begin(self, meta: SnapshotMeta) -> None:
        results = [outcome(partial(storage.begin_snapshot, meta)) for storage in self.both]
        writers = tuple(storage for storage in results if isinstance(storage, SnapshotWriter))
        assert len(writers) in (0, 2)
        self.writers = writers if len(writers) == 2 else self.writers

    def write(self, act: Callable[[SnapshotWriter], object]) -> None:
        if self.writers is not None:
            real, fake = [outcome(partial(act, storage)) for storage in self.writers]
            assert real == fake

    def compare(self) -> Durable:
        real, fake = (storage.recover() for storage in self.both)
        assert real.hard_state == fake.hard_state
        assert real.snapshot == fake.snapshot
        # The real log drops whole batches, and may keep more of what a snapshot covers.
        assert real.entries[len(real.entries) - len(fake.entries) :] == fake.entries
        covered = 0 if real.snapshot is None else real.snapshot.index
        extra = real.entries[: len(real.entries) - len(fake.entries)]
        assert all(entry.index <= covered for entry in extra)
        return fake


def outcome(act: Callable[[], object]) -> object:
    try:
        return act()
    except ValueError:
        return ValueError


def entries(first: int, count: int, term: int) -> list[Entry]:
    return [Entry(index, term, NORMAL, b"%d" % index) for index in range(first, first + count)]


@pytest.mark.parametrize("seed", range(12))
def test_random_operations_have_the_same_results(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log, "BATCH_BYTES", (1, 30, log.BATCH_BYTES)[seed % 3])
    rng = Random(seed)
    pair = StoragePair(tmp_path / "data")
    rejected = 0
    for _ in range(STEPS):
        rejected += operate(rng, pair) is ValueError
    pair.restart()
    assert rejected < STEPS / 2
    for storage in pair.both:
        storage.close()


def operate(rng: Random, pair: StoragePair) -> object:
    """Performs one random operation, which is valid most of the time."""
    durable = pair.compare()
    term = durable.hard_state.term
    covered = 0 if durable.snapshot is None else durable.snapshot.index
    last = durable.entries[-1].index if durable.entries else covered
    name = rng.choice(["append"] * 5 + ["snapshot", "chunk", "receive", "drop", "restart"])
    if name == "append":
        first = max(1, last + 1 - rng.choice((0, 0, 0, 2, -1)))
        new = entries(first, rng.randrange(4), term + rng.randrange(2))
        commit = min(last, durable.hard_state.commit + rng.randrange(3))
        state = HardState(term + rng.randrange(2), rng.randrange(3), commit)
        return pair.do(lambda storage: storage.append(new, sometimes(state, seed=first + commit)))
    if name == "snapshot":
        pair.begin(SnapshotMeta(covered + rng.randrange(4), term, VOTERS))
    elif name == "chunk":
        data = rng.randbytes(10)
        pair.write(lambda writer: writer.write(data))
        if rng.random() < 0.5:
            pair.write(lambda writer: writer.commit())
            pair.writers = None
    elif name == "receive":
        meta = SnapshotMeta(last + rng.randrange(-1, 3), term, VOTERS)
        pair.do(lambda storage: storage.receive_chunk(meta, 0, b"first"))
        number = rng.choice((1, 1, 2))
        pair.do(lambda storage: storage.receive_chunk(meta, number, b"second"))
        state = HardState(term, 0, max(meta.index, 0))
        return pair.do(lambda storage: storage.install_snapshot(meta, state))
    elif name == "drop":
        pair.do(lambda storage: storage.snapshot_chunk_count(covered))
        pair.do(lambda storage: storage.snapshot_chunk(covered, 0))
        for storage in pair.both:
            while outcome(partial(storage.compact, covered - 2)) is True:
                pass
            while storage.release_snapshots():
                pass
    else:
        pair.restart()
    return None


def sometimes(state: HardState, seed: int) -> HardState | None:
    return state if seed % 3 else None


def test_every_public_method_is_simulated() -> None:
    public = {name for name in vars(Storage) if not name.startswith("_")}
    assert public <= vars(SimulatedStorage).keys()


def test_every_write_after_a_failed_one_fails_too(tmp_path: Path) -> None:
    hardware = FakeHardware()
    disk = Disk()
    storage = simulated(disk, hardware)
    hardware.works = False
    with pytest.raises(StorageFailed):
        storage.append(entries(1, 1, 1), HardState(1, 0, 0))
    hardware.works = True
    with pytest.raises(StorageFailed):
        storage.append(entries(1, 1, 1), HardState(1, 0, 0))
    assert disk.image.entries == []


def test_a_power_cut_keeps_what_was_synced_and_a_prefix_of_the_rest() -> None:
    def adding(name: str) -> Callable[[Image], None]:
        return lambda image: image.entries.append(Entry(0, 0, NORMAL, name.encode()))

    outcomes = set()
    for seed in range(20):
        disk = Disk()
        disk.write(adding("synced"))
        disk.sync()
        for name in ("a", "b"):
            disk.write(adding(name))
        survivors, lost = disk.cut_power(Random(seed))
        assert survivors + lost == 2
        outcomes.add(tuple(entry.data for entry in disk.image.entries))
    assert outcomes == {(b"synced",), (b"synced", b"a"), (b"synced", b"a", b"b")}
