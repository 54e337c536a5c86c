"""Makes sure that the resources of a server or a cluster are released."""

import atexit
import os
import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path


def release_at_exit(resources: ExitStack) -> None:
    """Closes `resources` when the program exits, unless they have been closed before."""
    owner = os.getpid()

    def release() -> None:
        # A forked child inherits this handler, but must not delete its parent's data.
        if os.getpid() == owner:
            resources.close()

    atexit.register(release)
    resources.callback(atexit.unregister, release)


def temporary_directory(resources: ExitStack) -> Path:
    """Creates a directory that is deleted when `resources` is closed."""
    path = tempfile.mkdtemp(prefix="vard-http-")
    resources.callback(shutil.rmtree, path, ignore_errors=True)
    return Path(path)
