"""What --force-new-cluster writes to a data directory."""

from pathlib import Path

import pytest

from vard_http._replica.errors import StartError
from vard_http._replica.start import bootstrap_entries, force_new_cluster
from vard_http._storage import Identity, Storage, open_storage
from vard_http.raft import CONFIGURATION, NORMAL, Configuration, Entry, HardState, decode_data

MEMBERS = {1: ("http://a:1",), 2: ("http://b:1",), 3: ("http://c:1",)}


def make_storage(tmp_path: Path, me: int) -> Storage:
    """Returns the storage of one of three members, with an uncommitted last entry."""
    storage = open_storage(tmp_path, Identity(9, me, "n"))
    storage.append(bootstrap_entries(MEMBERS), HardState(1, 0, 3))
    storage.append([Entry(4, 2, NORMAL, b"x")], HardState(2, 1, 3))
    return storage


def test_removals_of_all_other_members_are_appended_to_the_log(tmp_path: Path) -> None:
    storage = make_storage(tmp_path, 2)
    force_new_cluster(storage, storage.recover())
    recovered = storage.recover()
    assert recovered.hard_state == HardState(2, 1, 6)
    assert recovered.entries[3].data == b"x"
    forced = [decode_data(entry.data) for entry in recovered.entries[4:]]
    assert [(data.change.operation, data.change.node) for data in forced] == [
        ("remove", 1),
        ("remove", 3),
    ]
    assert [data.configuration.voters for data in forced] == [(2, 3), (2,)]
    assert {entry.kind for entry in recovered.entries[4:]} == {CONFIGURATION}
    storage.close()


def test_forcing_again_changes_nothing(tmp_path: Path) -> None:
    storage = make_storage(tmp_path, 2)
    force_new_cluster(storage, storage.recover())
    once = storage.recover()
    force_new_cluster(storage, once)
    assert storage.recover() == once
    assert Configuration((2,)) == decode_data(once.entries[-1].data).configuration
    storage.close()


def test_a_member_missing_from_its_configuration_cannot_be_forced(tmp_path: Path) -> None:
    storage = make_storage(tmp_path, 4)
    with pytest.raises(StartError, match="not in its stored configuration"):
        force_new_cluster(storage, storage.recover())
    storage.close()
