"""Sockets and HTTP/1: a stranger's bytes in, whole checked requests out, answers back."""

from vard_http.net.body import BrokenBody as BrokenBody
from vard_http.net.connection import Http1Connection as Http1Connection
from vard_http.net.handler import Reply as Reply
from vard_http.net.handler import Site as Site
from vard_http.net.http1 import BadRequest as BadRequest
from vard_http.net.http1 import Head as Head
from vard_http.net.limits import Crowd as Crowd
from vard_http.net.listeners import Bound as Bound
from vard_http.net.listeners import Listener as Listener
from vard_http.net.listeners import bind as bind
from vard_http.net.listeners import serve as serve
from vard_http.net.memory import Memory as Memory
from vard_http.net.render import Cors as Cors
from vard_http.net.render import DateClock as DateClock
