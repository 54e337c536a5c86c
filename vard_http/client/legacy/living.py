"""Names of earlier releases.

The code is now in keepalive.py and mirror.py.
"""

from vard_http.client.recipes import keepalive, mirror

Keeping = keepalive.BaseKeepAlive
Kept = keepalive.KeepAlive
AsyncKept = keepalive.AsyncKeepAlive
Mirroring = mirror.BaseMirror
Mirror = mirror.Mirror
AsyncMirror = mirror.AsyncMirror
