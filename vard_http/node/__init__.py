"""A member at work; see `replica`."""

from vard_http.node.errors import DiskFull as DiskFull
from vard_http.node.errors import MemberConflict as MemberConflict
from vard_http.node.errors import MemberRemoved as MemberRemoved
from vard_http.node.errors import MembershipError as MembershipError
from vard_http.node.errors import MemberUnknown as MemberUnknown
from vard_http.node.errors import NotLeader as NotLeader
from vard_http.node.errors import ReplicaError as ReplicaError
from vard_http.node.errors import StartError as StartError
from vard_http.node.measures import REQUEST_SECONDS as REQUEST_SECONDS
from vard_http.node.measures import Histogram as Histogram
from vard_http.node.measures import Latency as Latency
from vard_http.node.measures import Rate as Rate
from vard_http.node.proposing import outcome_of as outcome_of
from vard_http.node.start import ServerReplica as ServerReplica
from vard_http.node.start import start_replica as start_replica
