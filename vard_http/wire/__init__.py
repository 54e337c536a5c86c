"""Sockets and HTTP/1: a stranger's bytes in, whole checked requests out, answers back."""

from vard_http.wire.body import BrokenBody as BrokenBody
from vard_http.wire.connection import Http1Connection as Http1Connection
from vard_http.wire.crowd import Crowd as Crowd
from vard_http.wire.http1 import BadRequest as BadRequest
from vard_http.wire.http1 import Head as Head
from vard_http.wire.listening import Bound as Bound
from vard_http.wire.listening import Listener as Listener
from vard_http.wire.listening import bind as bind
from vard_http.wire.listening import serve as serve
from vard_http.wire.memory import Memory as Memory
from vard_http.wire.render import Cors as Cors
from vard_http.wire.render import DateClock as DateClock
from vard_http.wire.site import Reply as Reply
from vard_http.wire.site import Site as Site
