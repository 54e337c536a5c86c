"""What the members replicate: the seam to the turn (`protocol`), and the server's own machine."""

from vard_http.statemachine.appliers import PartCommand as PartCommand
from vard_http.statemachine.machine import ServerMachine as ServerMachine
from vard_http.statemachine.members import count_lookups as count_lookups
from vard_http.statemachine.protocol import MORE_DUE as MORE_DUE
from vard_http.statemachine.protocol import REQUEST_NUMBER_BYTES as REQUEST_NUMBER_BYTES
from vard_http.statemachine.protocol import UNFINISHED as UNFINISHED
from vard_http.statemachine.protocol import Cluster as Cluster
from vard_http.statemachine.protocol import M as M
from vard_http.statemachine.protocol import Machine as Machine
from vard_http.statemachine.protocol import Member as Member
from vard_http.statemachine.protocol import NotYetKnown as NotYetKnown
from vard_http.statemachine.protocol import Reason as Reason
from vard_http.statemachine.protocol import UnknownCommand as UnknownCommand
from vard_http.statemachine.protocol import decode_reason as decode_reason
from vard_http.statemachine.protocol import encode_reason as encode_reason
from vard_http.statemachine.protocol import replay as replay
