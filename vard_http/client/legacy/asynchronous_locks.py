"""Names of earlier releases.

The code is now in locks.py.
"""

from vard_http.client.recipes import locks

AsyncElection = locks.AsyncElection
AsyncLock = locks.AsyncLock
