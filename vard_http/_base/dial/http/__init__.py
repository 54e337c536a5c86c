"""Implements the HTTP/1.1 client of members, the proxy, `vardctl` and the Python client.

The standard library has none for asyncio. Importing aiohttp takes longer than most runs of
`vardctl` do, and would stall a member that is already serving for a quarter of a second.

The package may import the rest of `dial` and the packages below it, as far as they need only the
standard library. Start with client.py.
"""

from vard_http._base.dial.http.client import HttpClient as HttpClient
from vard_http._base.dial.http.client import RequestFailed as RequestFailed
from vard_http._base.dial.http.client import Timeouts as Timeouts
from vard_http._base.dial.http.request import Request as Request
from vard_http._base.dial.http.response import Response as Response
