"""Names of earlier releases.

The code is now in locks.py.
"""

from vard_http.client.recipes import locks

Election = locks.Election
Lock = locks.Lock
