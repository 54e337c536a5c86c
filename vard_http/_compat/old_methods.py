"""Gives classes the methods back that only programs for earlier releases use."""

from importlib import import_module
from types import ModuleType
from typing import Final

OLD_METHODS: Final = {
    "_apis.v3.leases.lease_forwarding": {"PeerClient.close": "close_nothing"},
    "_features.monitoring.reports.peers": {
        "PartCollector.aclose": "close_nothing",
        "PartCollector.confirm": "confirm_part",
    },
    "_features.ui.peer_relay": {"PeerRelay.aclose": "close_nothing"},
    "_member.net.fairness.scheduler": {
        "FairScheduler.demand": "demand",
        "FairScheduler.set_exclusive": "set_exclusive",
    },
    "_member.replica.cluster.admission": {"Admission.check_disks": "check_disks"},
    "_member.statemachine.mvcc.keys.revisions": {"Revisions.before": "value_before"},
    "_member.statemachine.mvcc.log.apply": {"V3Applier.is_sweep_blocked": "is_sweep_blocked"},
    "_programs.ctl.apis.keyspace": {"Keyspace.values_at": "values_at"},
    "_server.member": {"Member.grpc_urls": "grpc_urls"},
    "raft.progress": {"Progress.__init__": "accept_progress_of_0_10"},
}
"""Maps a module to the old methods of its classes, and each to its name in methods.py.

For a constructor, that is a function which wraps the present one.
"""


def restore_classes(module: ModuleType, path: str) -> None:
    """Adds the old methods to the classes of a module that has just been executed."""
    for dotted_name, function in OLD_METHODS.get(path, {}).items():
        owner, _, name = dotted_name.partition(".")
        method = getattr(import_module("vard_http._compat.methods"), function)
        if name == "__init__":
            method = method(getattr(module, owner).__init__)
        setattr(getattr(module, owner), name, method)
