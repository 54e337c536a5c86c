"""Gives classes the methods and arguments back that only programs for earlier releases use."""

from importlib import import_module
from types import ModuleType
from typing import Any, Final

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
    "_member.statemachine.mvcc.keys.revisions": {"Revisions.before": "value_before"},
    "_member.statemachine.mvcc.log.apply": {"V3Applier.is_sweep_blocked": "is_sweep_blocked"},
    "_programs.ctl.apis.keyspace": {"Keyspace.values_at": "values_at"},
    "_server.member": {"Member.grpc_urls": "grpc_urls"},
}
"""Maps a module to the old methods of its classes, and each to its name in legacy/methods.py."""

OLD_CONSTRUCTORS: Final = {
    "_apis.v3.integrity.peer_hashes": "PeerHashes",
    "_apis.v3.leases.lease_forwarding": "PeerClient",
    "_features.monitoring.reports.peers": "PartCollector",
    "_features.ui.peer_relay": "PeerRelay",
}
"""Maps a module to a class whose constructor had a second argument, `make_context`."""


class _OldMethod:
    """Stands for a method or a property, and imports it only when it is read."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> object:
        method = getattr(import_module("vard_http._compat.legacy.methods"), self._name)
        return method.__get__(instance, owner)


def restore_classes(module: ModuleType, path: str) -> None:
    """Adds the old methods and arguments to a module that has just been executed."""
    for dotted_name, function in OLD_METHODS.get(path, {}).items():
        owner, _, name = dotted_name.partition(".")
        setattr(getattr(module, owner), name, _OldMethod(function))
    if path in OLD_CONSTRUCTORS:
        _ignore_make_context(getattr(module, OLD_CONSTRUCTORS[path]))


def _ignore_make_context(owner: Any) -> None:
    construct = owner.__init__

    def __init__(self: object, *args: object, make_context: object = None, **named: object) -> None:
        construct(self, *args[:1], **named)

    owner.__init__ = __init__
