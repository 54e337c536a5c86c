"""This module only re-exports the names that it had in earlier releases.

The code is now in keepalive.py and mirror.py.
"""

from vard_http.client.recipes import keepalive, mirror

Keeping = keepalive.BaseKeepAlive
Kept = keepalive.KeepAlive
AsyncKept = keepalive.AsyncKeepAlive
Mirroring = mirror.BaseMirror
Mirror = mirror.Mirror
AsyncMirror = mirror.AsyncMirror
