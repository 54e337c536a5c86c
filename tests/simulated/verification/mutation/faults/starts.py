"""Mutants that put back the faults of 0.9 in starts and recovery."""

import pytest

from vard_http._api.v3 import assembly
from vard_http._rejoin import detection
from vard_http._rejoin.start import with_data
from vard_http._rejoin.start.facts import NoNewerBackup
from vard_http._server import own_backups
from vard_http._storage.mark import Mark
from vard_http._storage.notes import Notes
from vard_http.raft.state import State


def assume_that_committed_entries_match(patch: pytest.MonkeyPatch) -> None:
    """A member serves beside others whose disks went back and that have committed other entries."""
    patch.setattr(State, "accepts_leader_entry", lambda state, index, term: True)
    patch.setattr(with_data, "_check_divergence", lambda *_: None)
    patch.setattr(detection, "diverged_peers", lambda local, peers: {})


def force_at_every_start(patch: pytest.MonkeyPatch) -> None:
    """--force-new-cluster acts again if it stays set."""
    patch.setattr(Notes, "had_force_flag", lambda notes, history: False)


def found_a_cluster_beside_backups(patch: pytest.MonkeyPatch) -> None:
    """After the loss of all volumes, an empty store serves."""
    patch.setattr(own_backups, "NewerBackup", lambda *_: NoNewerBackup())


def write_to_deleted_files(patch: pytest.MonkeyPatch) -> None:
    """A member goes on acknowledging writes after its directory was emptied."""
    patch.setattr(Mark, "is_main_gone", lambda mark: False)
    patch.setattr(Mark, "is_wal_gone", lambda mark: False)


def ignore_logins_while_catching_up(patch: pytest.MonkeyPatch) -> None:
    """A token is invalid on a member that was down during the login."""

    def record_logins(replica, tokens):
        def on_login(user, token):
            if replica.published.done():
                tokens.add(replica.mvcc.auth, user, token)

        replica.v3.set_login_listener(on_login)

    patch.setattr(assembly, "_record_logins", record_logins)
