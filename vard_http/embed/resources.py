"""Creates the temporary directory of a server or a cluster."""

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path


def temporary_directory(resources: ExitStack) -> Path:
    """Creates a directory that is deleted when `resources` is closed."""
    path = tempfile.mkdtemp(prefix="vard-http-")
    resources.callback(shutil.rmtree, path, ignore_errors=True)
    return Path(path)
