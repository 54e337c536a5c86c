"""Implements etcd's v2 proxy, which forwards requests to members (v2 contract 17).

`main` runs the process, `endpoints` tracks the members, and `forwarding` handles each request.

Start with main.py.
"""

from typing import Final

PROXY_DIRECTORY: Final = "proxy"
"""A proxy keeps its data in this subdirectory of the data directory."""
