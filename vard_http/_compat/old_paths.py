"""Finds a module by the path that it had in an earlier release. Paths are relative to `vard_http`.

A module follows its package, so it needs an entry of its own only if it was renamed or moved alone.
"""

import os
from importlib.machinery import ModuleSpec, PathFinder
from typing import Final

from vard_http._compat.old_names import OLD_NAMES

_ROOT: Final = os.path.dirname(os.path.dirname(__file__))

_LAYERS: Final = ("_programs", "_features", "_apis", "_member", "_base", "_compat")

SPLIT_PACKAGES: Final = {
    "": _LAYERS,
    "client": (
        "client.legacy",
        "client.recipes",
        "client.runtime",
        "client.transport",
        "_base.dial",
    ),
    "ctl": (
        "_programs.ctl.apis",
        "_programs.ctl.output",
        "_programs.ctl.commands.cluster",
        "_programs.ctl.commands.coordination",
        "_programs.ctl.commands.data",
        "_programs.ctl.commands.monitoring",
    ),
    "httpapi": ("_apis.httpapi",),
    "replica": (
        "_member.replica.cluster",
        "_member.replica.cycle",
        "_member.replica.disk",
        "_member.replica.maintenance",
        "_member.replica.requests",
    ),
    "storage": ("_member.storage.legacy",),
    "v2.api": ("_apis.web",),
    "v3.mvcc": (
        "_member.statemachine.mvcc.auth",
        "_member.statemachine.mvcc.keys",
        "_member.statemachine.mvcc.lease",
        "_member.statemachine.mvcc.log",
        "_member.statemachine.mvcc.reads",
        "_member.statemachine.mvcc.watch",
    ),
    "v3.services": ("_apis.v3.backend", "_apis.v3.integrity", "_apis.v3.leases"),
}
"""Maps an old package to the further folders that have its modules now, in the order of search."""

NEW_PATHS: Final = {
    "accounting": "_apis.web.accounting",
    "backup.directory": "_compat.legacy.backup_directory",
    "backup.history_tag": "_features.backup.incarnation_tag",
    "claim": "_base.config.claim",
    "config.log_rotation": "_base.config.log.rotation",
    "ctl.apis.v3._batches": "client.v3._batches",
    "files": "_base.util.files",
    "health": "_features.monitoring.diagnosis",
    "health.units": "_base.util.formatting",
    "httpapi.backup": "_features.backup.endpoint",
    "httpapi.keys": "_apis.v2.keys_handler",
    "httpapi.scans": "_apis.web.scans",
    "insight": "_features.monitoring.reports",
    "insight.reports": "_features.monitoring.reports.messages",
    "kubernetes": "_base.pb.kubernetes",
    "logger": "_base.util.logger",
    "logs": "_base.config.log.setup",
    "monitoring.diagnosis.units": "_base.util.formatting",
    "net.fairness.demand": "_compat.legacy.demand",
    "raft.history": "raft.incarnation",
    "randomness": "_base.util.randomness",
    "rejoin.decision": "_compat.legacy.start_decision",
    "replica.cluster.history": "_member.replica.cluster.incarnation",
    "rotating_file": "_base.config.log.rotating_file",
    "server": "_server",
    "server.discovery.grpc_client": "_compat.legacy.grpc_client",
    "statemachine.history_id": "_member.statemachine.incarnation",
    "terminal": "_base.util.terminal",
    "v2.api": "_apis.v2",
    "v2.api.service": "_apis.httpapi.service",
    "v2.on_v3": "_apis.gateway",
    "v2.on_v3.changes": "_apis.gateway.remote",
    "v2.store": "_member.statemachine.v2",
    "v3.backend._recovery": "_apis.v3.backend.quota_recovery",
    "v3.mvcc": "_member.statemachine.mvcc",
    "v3.pb": "_base.pb",
    "v3.peer_http": "_member.peer.http_client",
    "v3.rpc.json_paths": "_apis.v3.services.catalog",
    "v3.rpc.slices": "_member.replica.slices",
    "v3.rpc.streaming": "_apis.v3.rpc.large_response",
    "v3.services.api": "_apis.v3.assembly",
    "v3.services.deferred_responses": "_apis.v3.rpc.long_reads",
    "v3.services.member": "_apis.v3.backend.backend",
    "v3.services.peer_http": "_member.peer.http_client",
}
"""Maps each module or package that was renamed, or moved alone, to its present path."""

MOVED_PACKAGES: Final = {"health", "insight", "v2.api", "v2.on_v3", "v3.mvcc"}
"""These yield a copy of the new package. Otherwise `from old_package import module` would search
the new one, which may lack that module or have another of the same name."""


def find_source(path: str) -> ModuleSpec | None:
    """Returns the spec of the file with exactly this path, if any. It imports nothing."""
    folders = path.split(".")[:-1]
    spec = PathFinder.find_spec(f"vard_http.{path}", [os.path.join(_ROOT, *folders)])
    # A folder in which an earlier checkout has left only bytecode has no loader.
    return spec if spec is not None and spec.loader is not None else None


def without_layer(path: str) -> str:
    """Returns a path as it was before the packages moved into layers.

    `from vard_http.replica import loop` asks for `_member.replica.loop`, because Python goes by the
    package's own name. The tables know that module as `replica.loop`.
    """
    layer, _, rest = path.partition(".")
    if layer == "_server":
        return path.removeprefix("_")
    return rest if layer in _LAYERS and _exists(f"{layer}.{rest.partition('.')[0]}") else path


def present_path(path: str) -> str | None:
    """Returns where the module with this old or present path is, or None if there is none."""
    if _exists(path):
        return path
    old_path = without_layer(path)
    if old_path in NEW_PATHS:
        return NEW_PATHS[old_path]
    package, _, name = old_path.rpartition(".")
    own_folder = present_path(package) if package else None
    for folder in filter(None, (own_folder, *SPLIT_PACKAGES.get(package, ()))):
        # Inside a private folder, a module has lost its underscore.
        for candidate in f"{folder}.{name}", f"{folder}.{name.removeprefix('_')}":
            if _exists(candidate):
                return candidate
    return None


def _exists(path: str) -> bool:
    # Every import asks, and this answers for most of them without building a spec.
    is_file = os.path.isfile(f"{_ROOT}/{path.replace('.', '/')}.py")
    return is_file or path in OLD_NAMES or find_source(path) is not None
