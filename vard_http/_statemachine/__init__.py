"""Implements the state machine that Raft replicates.

`protocol` defines the interface that a replica uses, and `machine` implements it for the server.
The other modules are components of that machine.

Start with protocol.py.
"""

from vard_http._statemachine.appliers import ApplierCommand as ApplierCommand
from vard_http._statemachine.machine import ServerMachine as ServerMachine
from vard_http._statemachine.members import count_lookups as count_lookups
from vard_http._statemachine.protocol import MORE_DUE as MORE_DUE
from vard_http._statemachine.protocol import REQUEST_NUMBER_BYTES as REQUEST_NUMBER_BYTES
from vard_http._statemachine.protocol import UNFINISHED as UNFINISHED
from vard_http._statemachine.protocol import ChangeContext as ChangeContext
from vard_http._statemachine.protocol import Cluster as Cluster
from vard_http._statemachine.protocol import Machine as Machine
from vard_http._statemachine.protocol import MemberRecord as MemberRecord
from vard_http._statemachine.protocol import UnknownCommand as UnknownCommand
from vard_http._statemachine.protocol import UnsupportedByCluster as UnsupportedByCluster
from vard_http._statemachine.protocol import decode_change_context as decode_change_context
from vard_http._statemachine.protocol import encode_change_context as encode_change_context
from vard_http._statemachine.protocol import replay as replay
