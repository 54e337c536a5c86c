"""Releases resources whose owner has not got to do so when the program exits."""

import atexit
import os
from contextlib import ExitStack


def release_at_exit(resources: ExitStack) -> None:
    """Closes `resources` when the program exits, unless they have been closed before."""
    owner = os.getpid()

    def release() -> None:
        # A forked child inherits this handler, but must not delete its parent's data.
        if os.getpid() == owner:
            resources.close()

    atexit.register(release)
    resources.callback(atexit.unregister, release)
