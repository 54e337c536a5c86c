"""Implements the HTTP/1.1 client of members, the proxy, `vardctl` and the Python client.

h11 encodes and parses the messages. aiohttp is not used, because importing it takes longer than
most runs of `vardctl` do, and would stall a member that is already serving for a quarter of a
second.

Start with client.py.
"""

from vard_http._dial.http.client import HttpClient as HttpClient
from vard_http._dial.http.client import RequestFailed as RequestFailed
from vard_http._dial.http.client import Timeouts as Timeouts
from vard_http._dial.http.request import Request as Request
from vard_http._dial.http.response import Response as Response
