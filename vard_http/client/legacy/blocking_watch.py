"""Names of earlier releases.

The code is now in streams.py.
"""

from vard_http.client.runtime import streams

Watch = streams.Watch
