"""Implements the Raft consensus algorithm without any I/O.

`Raft` in core.py is the entry point. The handlers follow Raft.v, the formally verified Raft of the
Verdi project, and cite its definitions by name. "Thesis" refers to Diego Ongaro's dissertation,
"Consensus: Bridging Theory and Practice" (2014). As in both sources, a "server" or "node" is a
member of the cluster. docs/internals/raft.md lists the departures from Raft.v and their reasons.

Start with core.py.
"""

from vard_http.raft.configuration import (
    Change,
    ChangeRejected,
    ConfigurationData,
    Operation,
    changed,
    decode_change,
    decode_data,
    encode_change,
    encode_data,
)
from vard_http.raft.core import Raft
from vard_http.raft.messages import (
    CONFIGURATION,
    NOBODY,
    NOOP,
    NORMAL,
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Chunk,
    Configuration,
    Entry,
    FollowerStatus,
    HardState,
    InstallSnapshot,
    Proposal,
    Propose,
    ReadState,
    Ready,
    SnapshotMeta,
)
from vard_http.raft.state import RandomSource, Recovered, Role, Settings

__all__ = [
    "CONFIGURATION",
    "NOBODY",
    "NOOP",
    "NORMAL",
    "AnyMessage",
    "AppendEntries",
    "AppendEntriesReply",
    "Change",
    "ChangeRejected",
    "Chunk",
    "Configuration",
    "ConfigurationData",
    "Entry",
    "FollowerStatus",
    "HardState",
    "InstallSnapshot",
    "Operation",
    "Proposal",
    "Propose",
    "Raft",
    "RandomSource",
    "ReadState",
    "Ready",
    "Recovered",
    "Role",
    "Settings",
    "SnapshotMeta",
    "changed",
    "decode_change",
    "decode_data",
    "encode_change",
    "encode_data",
]
