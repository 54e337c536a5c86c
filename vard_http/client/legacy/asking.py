"""Names of earlier releases.

The code is now in authorization.py, base.py and tls.py.
"""

from vard_http.client import base
from vard_http.client.transport import authorization
from vard_http.dial import tls

Asking = base.BaseClient
BlockingAsking = base.BlockingBaseClient
AsynchronousAsking = base.AsyncBaseClient
Tls = tls.Tls
Path = tls.Path
basic = authorization.basic_auth_header
