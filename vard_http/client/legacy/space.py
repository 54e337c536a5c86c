"""Names of earlier releases.

The code is now in key_api.py.
"""

from vard_http.client import key_api

Space = key_api.KeyApi
Lease = key_api.Lease
