"""Names of earlier releases.

The code is now in operations.py.
"""

from vard_http.client import operations

AsyncClient = operations.AsyncClient
