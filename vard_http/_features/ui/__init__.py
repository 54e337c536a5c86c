"""Serves the web UI at /ui, which shows the cluster, its keys and their events.

_server/routes.py lists its routes. The browser's code is in `static/`.

It may import the features `backup`, `monitoring` and `rejoin`, and `_apis` and the layers below
that. Start with routes.py.
"""

from vard_http._features.ui.routes import PREFIX as PREFIX
from vard_http._features.ui.routes import WebUi as WebUi
