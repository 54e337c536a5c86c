"""Provides clients for etcd's v3 API, as served by vard_http and by etcd.

`Client` blocks and `AsyncClient` is for asyncio. Both use the JSON gateway, so they need no
gRPC library. docs/guides/python-client.md is the user guide.

Start with clients.py.
"""

from vard_http.client.v3.clients import AsyncClient, AsyncTxn, Client, Txn
from vard_http.client.v3.keys import Conflict, Range
from vard_http.client.v3.leases import LeaseStatus
from vard_http.client.v3.maintenance import Alarm
from vard_http.client.v3.messages import KeyValue, Refused, V3Missing
from vard_http.client.v3.watching import Compacted, Event

__all__ = [
    "Alarm",
    "AsyncClient",
    "AsyncTxn",
    "Client",
    "Compacted",
    "Conflict",
    "Event",
    "KeyValue",
    "LeaseStatus",
    "Range",
    "Refused",
    "Txn",
    "V3Missing",
]
