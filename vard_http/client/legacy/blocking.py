"""This module only re-exports the names that it had in earlier releases.

The code is now in operations.py.
"""

from vard_http.client import operations

Client = operations.Client
