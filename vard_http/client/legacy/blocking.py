"""Names of earlier releases.

The code is now in operations.py.
"""

from vard_http.client import operations

Client = operations.Client
