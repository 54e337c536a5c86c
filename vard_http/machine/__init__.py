"""What the members replicate: the seam to the turn (`protocol`), and the server's own machine."""

from vard_http.machine.bookkeeping import count_lookups as count_lookups
from vard_http.machine.parts import PartCommand as PartCommand
from vard_http.machine.protocol import MORE_DUE as MORE_DUE
from vard_http.machine.protocol import REQUEST_NUMBER_BYTES as REQUEST_NUMBER_BYTES
from vard_http.machine.protocol import UNFINISHED as UNFINISHED
from vard_http.machine.protocol import Cluster as Cluster
from vard_http.machine.protocol import M as M
from vard_http.machine.protocol import Machine as Machine
from vard_http.machine.protocol import Member as Member
from vard_http.machine.protocol import NotYetKnown as NotYetKnown
from vard_http.machine.protocol import Reason as Reason
from vard_http.machine.protocol import UnknownCommand as UnknownCommand
from vard_http.machine.protocol import decode_reason as decode_reason
from vard_http.machine.protocol import encode_reason as encode_reason
from vard_http.machine.protocol import replay as replay
from vard_http.machine.server import ServerMachine as ServerMachine
