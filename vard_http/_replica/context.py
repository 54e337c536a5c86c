"""What all components of a replica share."""

import asyncio

import msgspec

from vard_http._peer import Transport
from vard_http._replica.clock import Clock
from vard_http._replica.leadership import Leadership
from vard_http._replica.metrics import Metrics, Traffic
from vard_http._replica.peer_clocks import PeerClocks
from vard_http._replica.scheduler import CycleScheduler
from vard_http._replica.settings import ReplicaSettings
from vard_http._statemachine import Machine
from vard_http.raft import Raft


class ReplicaContext(msgspec.Struct, frozen=True, kw_only=True):
    """Holds the objects that the components of a replica share.

    None of these is replaced while the replica runs, so a component may keep those it uses.
    """

    me: int
    settings: ReplicaSettings
    clock: Clock
    peer_clocks: PeerClocks
    raft: Raft
    machine: Machine
    transport: Transport
    scheduler: CycleScheduler
    leadership: Leadership
    metrics: Metrics
    traffic: Traffic
    finished: asyncio.Future[None]
    """Completed by the component that ends the replica; see `Replica`."""
