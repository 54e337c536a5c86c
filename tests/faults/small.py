"""python -m tests.faults.small: a member with small limits of size, which serves as any other.

A frame has to take a chunk of a snapshot in which `fall-behind` has left an event with two values.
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
