"""The Raft consensus algorithm without any I/O.

`Raft` in core.py is the entry point. The handlers follow Raft.v, the formally verified Raft of the
Verdi project, and cite its definitions by name. "Thesis" refers to Diego Ongaro's dissertation,
"Consensus: Bridging Theory and Practice" (2014). As in both sources, a "server" or "node" is a
member of the cluster. docs/internals/raft.md lists the departures from Raft.v and their reasons.
"""

from vard_http.raft.configuration import Change as Change
from vard_http.raft.configuration import ChangeRejected as ChangeRejected
from vard_http.raft.configuration import ConfigurationData as ConfigurationData
from vard_http.raft.configuration import Operation as Operation
from vard_http.raft.configuration import changed as changed
from vard_http.raft.configuration import decode_change as decode_change
from vard_http.raft.configuration import decode_data as decode_data
from vard_http.raft.configuration import encode_change as encode_change
from vard_http.raft.configuration import encode_data as encode_data
from vard_http.raft.core import Raft as Raft
from vard_http.raft.messages import CONFIGURATION as CONFIGURATION
from vard_http.raft.messages import NOBODY as NOBODY
from vard_http.raft.messages import NOOP as NOOP
from vard_http.raft.messages import NORMAL as NORMAL
from vard_http.raft.messages import AnyMessage as AnyMessage
from vard_http.raft.messages import AppendEntries as AppendEntries
from vard_http.raft.messages import AppendEntriesReply as AppendEntriesReply
from vard_http.raft.messages import Chunk as Chunk
from vard_http.raft.messages import Configuration as Configuration
from vard_http.raft.messages import Entry as Entry
from vard_http.raft.messages import FollowerStatus as FollowerStatus
from vard_http.raft.messages import HardState as HardState
from vard_http.raft.messages import InstallSnapshot as InstallSnapshot
from vard_http.raft.messages import Proposal as Proposal
from vard_http.raft.messages import Propose as Propose
from vard_http.raft.messages import ReadState as ReadState
from vard_http.raft.messages import Ready as Ready
from vard_http.raft.messages import SnapshotMeta as SnapshotMeta
from vard_http.raft.state import RandomSource as RandomSource
from vard_http.raft.state import Recovered as Recovered
from vard_http.raft.state import Role as Role
from vard_http.raft.state import Settings as Settings

# These are the earlier public names of the two classes.
Chance = RandomSource
ChangeRefused = ChangeRejected
