"""Collects all fuzz targets by name."""

from collections.abc import Mapping
from typing import Final

from tests.simulated.fuzz import (
    clients_v3,
    commands_v3,
    configuration,
    databases,
    decoders,
    etcd_files,
    header_blocks,
    http_connection,
    json_inputs,
    peers,
    protobuf_messages,
    raft_core,
    vard,
    websocket_frames,
)
from tests.simulated.fuzz.target import Target

TARGETS: Final[Mapping[str, Target]] = {
    target.name: target
    for target in (
        http_connection.TARGET,
        header_blocks.TARGET,
        protobuf_messages.TARGET,
        websocket_frames.TARGET,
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
