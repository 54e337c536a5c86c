"""Collects all fuzz targets by name."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tests.simulated.fuzz import (
    clients_v3,
    commands_v3,
    configuration,
    databases,
    decoders,
    etcd_files,
    http_connection,
    http_handover,
    json_inputs,
    peers,
    raft_core,
    vard,
)
from tests.simulated.fuzz.target import Target

TARGETS: Final[Mapping[str, Target]] = {
    target.name: target
    for target in (
        http_connection.TARGET,
        http_handover.TARGET,
        *peers.TARGETS,
        raft_core.TARGET,
        *clients_v3.TARGETS,
        *commands_v3.TARGETS,
        *decoders.TARGETS,
        databases.TARGET,
        *etcd_files.TARGETS,
        json_inputs.TARGET,
        configuration.TARGET,
        vard.TARGET,
    )
}
