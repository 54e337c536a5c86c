"""A client of etcd's v3 API, for vard_http and etcd: `Client` blocks, `AsyncClient` is for asyncio.

docs/client.md tells how to use it. It speaks JSON and needs nothing but the standard library.
"""

from vard_http.client.v3.clients import AsyncClient as AsyncClient
from vard_http.client.v3.clients import Client as Client
from vard_http.client.v3.keys import Conflict as Conflict
from vard_http.client.v3.keys import Range as Range
from vard_http.client.v3.messages import KeyValue as KeyValue
from vard_http.client.v3.messages import Refused as Refused
from vard_http.client.v3.messages import V3Missing as V3Missing
from vard_http.client.v3.watching import Compacted as Compacted
from vard_http.client.v3.watching import Event as Event
