"""Runs a member with small size limits: python -m tests.e2e.faults.small FLAGS...

A frame must still fit a snapshot chunk with one of the `fall-behind` fault's events, which holds
two 5 MB values.
"""

import sys

from vard_http._cli import main as cli
from vard_http._peer import codec, outbound
from vard_http._replica.disk import snapshotter
from vard_http._storage import log

SMALL_LIMITS = (
    (codec, "MAX_FRAME_BYTES", 11 << 20),
    (outbound, "MAX_BUFFER_BYTES", 16 << 10),
    (log, "BATCH_BYTES", 1 << 10),
    (snapshotter, "RETAINED_LOG_BYTES", 1 << 20),
)

if __name__ == "__main__":
    for module, name, value in SMALL_LIMITS:
        assert hasattr(module, name), f"{module.__name__} has no {name}"
        setattr(module, name, value)
    sys.exit(cli.main())
