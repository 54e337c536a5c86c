"""Runs vardctl as `python -m vard_http._programs.ctl`."""

import sys

from vard_http._programs.ctl.main import main

if __name__ == "__main__":
    sys.exit(main())
