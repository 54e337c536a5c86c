"""Names of earlier releases.

The code is now in queueing.py.
"""

from vard_http.client.recipes import queueing

Leader = queueing.Leader
Observing = queueing.LeaderObserver
