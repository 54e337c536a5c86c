"""Runs one member of a cluster: it connects Raft to storage, peers and state machine.

`replica.Replica` is the interface that the APIs use, and `start.start_replica` builds one from the
configuration. `cycle.loop` decides when the member works, and `cycle.ready` in which order it
persists, sends and applies what the Raft core produces.

Start with replica.py.
"""

from vard_http._replica.callbacks import Callback as Callback
from vard_http._replica.callbacks import await_callback as await_callback
from vard_http._replica.callbacks import run_callback as run_callback
from vard_http._replica.errors import ChangeRefused as ChangeRefused
from vard_http._replica.errors import DiskFull as DiskFull
from vard_http._replica.errors import MemberConflict as MemberConflict
from vard_http._replica.errors import MemberRemoved as MemberRemoved
from vard_http._replica.errors import MembershipError as MembershipError
from vard_http._replica.errors import MemberUnknown as MemberUnknown
from vard_http._replica.errors import NotLeader as NotLeader
from vard_http._replica.errors import QuorumAtRisk as QuorumAtRisk
from vard_http._replica.errors import ReplicaError as ReplicaError
from vard_http._replica.errors import StartError as StartError
from vard_http._replica.metrics import REQUEST_BUCKETS_SECONDS as REQUEST_BUCKETS_SECONDS
from vard_http._replica.metrics import Histogram as Histogram
from vard_http._replica.metrics import Latency as Latency
from vard_http._replica.metrics import Rate as Rate
from vard_http._replica.server_replica import ServerReplica as ServerReplica
from vard_http._replica.start import start_replica as start_replica
