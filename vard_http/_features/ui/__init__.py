"""Serves the web UI at /ui, which shows the cluster, its keys and their events.

server/routes.py lists its routes. The browser's code is in `static/`.
"""

from vard_http._features.ui.routes import PREFIX as PREFIX
from vard_http._features.ui.routes import WebUi as WebUi
