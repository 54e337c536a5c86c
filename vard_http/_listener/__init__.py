"""Implements the network layer: listeners, TLS, HTTP/1, HTTP/2 and limits on clients.

It turns the bytes of untrusted clients into complete, validated requests, and responses back into
bytes. It knows nothing about keys or Raft.

Start with connection.py.
"""

from vard_http._listener.body import BrokenBody as BrokenBody
from vard_http._listener.connection import Http1Connection as Http1Connection
from vard_http._listener.handler import RequestHandler as RequestHandler
from vard_http._listener.handler import ResponseWriter as ResponseWriter
from vard_http._listener.http1 import BadRequest as BadRequest
from vard_http._listener.http1 import Head as Head
from vard_http._listener.limits import ConnectionLimiter as ConnectionLimiter
from vard_http._listener.listeners import BoundSocket as BoundSocket
from vard_http._listener.listeners import Listener as Listener
from vard_http._listener.listeners import bind as bind
from vard_http._listener.listeners import serve as serve
from vard_http._listener.memory import MemoryBudget as MemoryBudget
from vard_http._listener.render import Cors as Cors
from vard_http._listener.render import DateClock as DateClock
