"""Implements the network layer: listeners, TLS, HTTP/1, HTTP/2 and limits on clients.

It turns the bytes of untrusted clients into complete, validated requests, and responses back into
bytes. It knows nothing about keys or Raft.

The package may import `statemachine`, `raft`, `client` and `_base`, but needs only `_base`. Start
with connection.py.
"""

from vard_http._member.net.body import BrokenBody as BrokenBody
from vard_http._member.net.connection import Http1Connection as Http1Connection
from vard_http._member.net.handler import RequestHandler as RequestHandler
from vard_http._member.net.handler import ResponseWriter as ResponseWriter
from vard_http._member.net.http1 import BadRequest as BadRequest
from vard_http._member.net.http1 import Head as Head
from vard_http._member.net.limits import ConnectionLimiter as ConnectionLimiter
from vard_http._member.net.listeners import BoundSocket as BoundSocket
from vard_http._member.net.listeners import Listener as Listener
from vard_http._member.net.listeners import bind as bind
from vard_http._member.net.listeners import serve as serve
from vard_http._member.net.memory import MemoryBudget as MemoryBudget
from vard_http._member.net.render import Cors as Cors
from vard_http._member.net.render import DateClock as DateClock
