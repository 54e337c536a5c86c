"""Runs a member that keeps little of its log, so that a follower soon needs a snapshot."""

import sys

from vard_http._cli import main as cli
from vard_http._replica.disk import snapshotter

if __name__ == "__main__":
    snapshotter.RETAINED_LOG_BYTES = 1 << 20
    sys.exit(cli.main())
