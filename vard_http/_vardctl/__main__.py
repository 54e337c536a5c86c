"""Runs vardctl as `python -m vard_http._vardctl`."""

import sys

from vard_http._vardctl.main import main

if __name__ == "__main__":
    sys.exit(main())
