"""Runs a member that keeps little of its log, so that a follower soon needs a snapshot."""

import sys

from vard_http._member.replica.disk import snapshotter
from vard_http._programs import cli

if __name__ == "__main__":
    snapshotter.RETAINED_LOG_BYTES = 1 << 20
    sys.exit(cli.main())
