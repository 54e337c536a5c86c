"""The page at /ui: the cluster as it lives, its keys and its events; see `page`."""

from vard_http.ui.routes import PREFIX as PREFIX
from vard_http.ui.routes import WebUi as WebUi
