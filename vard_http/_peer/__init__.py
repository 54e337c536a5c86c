"""Carries Raft messages between the members of a cluster.

A connection starts with an HTTP upgrade (`handshake`) and then carries msgpack frames (`codec`).
`transport` routes outgoing messages over the connections of `outbound`, and `inbound` accepts the
connections of other members. `stream` adapts large transfers to the link, `reverse` reaches
members behind NAT, and `queries` carries short queries beside Raft's messages.

Start with transport.py.
"""

from vard_http._peer.handshake import Handshake as Handshake
from vard_http._peer.handshake import HandshakeRejected as HandshakeRejected
from vard_http._peer.handshake import check as check
from vard_http._peer.inbound import HandshakeGuard as HandshakeGuard
from vard_http._peer.inbound import PeerListener as PeerListener
from vard_http._peer.transport import InboundConnection as InboundConnection
from vard_http._peer.transport import Transport as Transport
