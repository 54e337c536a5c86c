"""Sockets and HTTP/1: a stranger's bytes in, whole checked requests out, answers back."""

from vard_http.net.body import BrokenBody as BrokenBody
from vard_http.net.connection import Http1Connection as Http1Connection
from vard_http.net.handler import RequestHandler as RequestHandler
from vard_http.net.handler import ResponseWriter as ResponseWriter
from vard_http.net.http1 import BadRequest as BadRequest
from vard_http.net.http1 import Head as Head
from vard_http.net.limits import ConnectionLimiter as ConnectionLimiter
from vard_http.net.listeners import BoundSocket as BoundSocket
from vard_http.net.listeners import Listener as Listener
from vard_http.net.listeners import bind as bind
from vard_http.net.listeners import serve as serve
from vard_http.net.memory import MemoryBudget as MemoryBudget
from vard_http.net.render import Cors as Cors
from vard_http.net.render import DateClock as DateClock
