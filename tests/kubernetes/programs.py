"""Finding kube-apiserver and kube-controller-manager, or installing them."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

NAMES = ("kube-apiserver", "kube-controller-manager")
VARIABLE = "KUBERNETES_BIN"
PACKAGE = "kubernetes-server"
PREFIX = Path(__file__).parents[2] / "build" / "kubernetes"


class Missing(Exception):
    """The programs are not there; the text says what to do."""


def find_programs() -> list[str]:
    """Return the paths of NAMES. Raises Missing."""
    if given := os.environ.get(VARIABLE):
        if found := _look_in(given):
            return found
        raise Missing(f"{VARIABLE} is {given}, which does not have both {' and '.join(NAMES)}")
    if found := _look_in(None) or _look_in(str(PREFIX / "bin")):
        return found
    if micromamba := shutil.which("micromamba"):
        print(f"Installing conda-forge's {PACKAGE} into {PREFIX}", flush=True)
        command = [micromamba, "create", "-qy", "-p", str(PREFIX), "-c", "conda-forge", PACKAGE]
        subprocess.run(command, check=False)
        if found := _look_in(str(PREFIX / "bin")):
            return found
    raise Missing(
        f"{' and '.join(NAMES)} are needed. Put them on the PATH, set {VARIABLE} to their"
        f" directory, or install micromamba, with which this installs conda-forge's {PACKAGE}."
    )


def _look_in(directory: str | None) -> list[str]:
    """Return the paths in `directory`, or on the PATH; none unless all are there."""
    found = [path for name in NAMES if (path := shutil.which(name, path=directory))]
    return [os.path.abspath(path) for path in found] if len(found) == len(NAMES) else []
