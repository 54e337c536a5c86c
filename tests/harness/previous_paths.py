"""Where the release before this one has the modules and names that tests look up by their path.

Empty the tables when the next release is archived.
"""

import re

PREVIOUS_PATHS = {
    "_api": "_apis",
    "_api.common": "_apis.web",
    "_api.http": "_apis.httpapi",
    "_backup": "_features.backup",
    "_backup.locations": "_features.backup.places",
    "_backup.scheduled": "_features.backup.background",
    "_cli": "_programs",
    "_cli.main": "_programs.cli",
    "_command_line": "_base.command_line",
    "_config": "_base.config",
    "_dial": "_base.dial",
    "_gocompat": "_base.gocompat",
    "_history.erasure": "_member.replica.maintenance.history_erasure",
    "_kubernetes": "_base.kube",
    "_listener": "_member.net",
    "_monitoring": "_features.monitoring",
    "_peer": "_member.peer",
    "_protobuf": "_base.pb",
    "_rejoin": "_features.rejoin",
    "_replica": "_member.replica",
    "_replica.cycle.loop.HOUSEKEEPING_INTERVAL_SECONDS": (
        "_member.replica.cycle.periodic.HOUSEKEEPING_INTERVAL_SECONDS"
    ),
    "_replica.cycle.loop.LEADER_TICK_INTERVAL_SECONDS": (
        "_member.replica.cycle.periodic.LEADER_TICK_INTERVAL_SECONDS"
    ),
    "_replica.server_replica": "_member.replica.start",
    "_resize": "_features.resize",
    "_standby": "_features.standby",
    "_statemachine": "_member.statemachine",
    "_storage": "_member.storage",
    "_ui": "_features.ui",
    "_util": "_base.util",
    "_vardctl": "_programs.ctl",
}
"""Maps a present dotted path within the package, or a prefix of it, to the one in that release."""

PREVIOUS_ATTRIBUTES = {
    "_replica.replica.Replica": {"ready_handler": "_handler", "writer": "_writer"},
    "_replica.server_replica.ServerReplica": {
        "incarnation_guard": "history_guard",
        "incarnation_id": "history_id",
    },
    "raft.incarnation.IncarnationClaim": {"incarnation": "history"},
}
"""By class: maps the present name of an attribute that the simulator reads to its earlier one."""


def previous_path(path):
    """Returns a path as it is in the release before. The longest matching prefix decides."""
    prefixes = (each for each in PREVIOUS_PATHS if re.match(rf"{re.escape(each)}(\.|$)", path))
    prefix = max(prefixes, key=len, default="")
    return PREVIOUS_PATHS.get(prefix, "") + path.removeprefix(prefix)
