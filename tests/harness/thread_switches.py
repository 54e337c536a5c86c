"""Makes races between threads likely: `TEST_SWITCH_INTERVAL=5e-6 pytest tests/e2e/storage`.

Python switches threads only every 5 ms, so a short unprotected section is almost never interrupted.
The variable applies to embedded members and to those of fork_server.py, not to archived releases.
"""

import os
import sys

VARIABLE = "TEST_SWITCH_INTERVAL"


def apply_switch_interval():
    if seconds := os.environ.get(VARIABLE):
        sys.setswitchinterval(float(seconds))
