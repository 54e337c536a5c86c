"""Lists the options that the client sets on each TCP socket."""

from vard_http._util import system

KEEPALIVE = system.keepalive_options(idle_seconds=10, interval_seconds=5, probes=3)
"""With these the kernel detects within about 25 s that the host of a long poll is gone."""
