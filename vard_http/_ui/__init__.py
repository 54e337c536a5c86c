"""Serves the web UI at /ui, which shows the cluster, its keys and their events.

_server/routes.py lists its routes. The browser's code is in `static/`.

Start with routes.py.
"""

from vard_http._ui.routes import PREFIX as PREFIX
from vard_http._ui.routes import WebUi as WebUi
