"""This command runs a member with small size limits: python -m tests.faults.small FLAGS...

A frame must still fit a snapshot chunk with one of the `fall-behind` fault's events, which holds
two 5 MB values.
"""

from __future__ import annotations

import sys

from vard_http import cli
from vard_http.peer import codec, outbound
from vard_http.replica import snapshotter
from vard_http.storage import log

if __name__ == "__main__":
    codec.MAX_FRAME_BYTES = 11 << 20
    outbound.MAX_BUFFER_BYTES = 16 << 10
    log.BATCH_BYTES = 1 << 10
    snapshotter.RETAINED_LOG_BYTES = 1 << 20  # type: ignore[misc]  # it is Final
    sys.exit(cli.main())
