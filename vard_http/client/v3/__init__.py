"""A client for etcd's v3 API, as served by vard_http and by etcd.

`Client` blocks and `AsyncClient` is for asyncio. Both use the JSON gateway, so they need only the
standard library. docs/python-client.md is the user guide.
"""

from vard_http.client.v3.clients import AsyncClient as AsyncClient
from vard_http.client.v3.clients import Client as Client
from vard_http.client.v3.keys import Conflict as Conflict
from vard_http.client.v3.keys import Range as Range
from vard_http.client.v3.leases import LeaseStatus as LeaseStatus
from vard_http.client.v3.maintenance import Alarm as Alarm
from vard_http.client.v3.messages import KeyValue as KeyValue
from vard_http.client.v3.messages import Refused as Refused
from vard_http.client.v3.messages import V3Missing as V3Missing
from vard_http.client.v3.watching import Compacted as Compacted
from vard_http.client.v3.watching import Event as Event
