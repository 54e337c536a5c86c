"""This module finds kube-apiserver and kube-controller-manager, or installs them."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

PROGRAM_NAMES = ("kube-apiserver", "kube-controller-manager")
DIRECTORY_VARIABLE = "KUBERNETES_BIN"
PACKAGE = "kubernetes-server"
INSTALL_PREFIX = Path(__file__).parents[2] / "build" / "kubernetes"


class ProgramsMissing(Exception):
    """The programs are not installed. The message explains how to get them."""


def find_programs() -> list[str]:
    """Returns the paths of both programs. Raises ProgramsMissing."""
    names = " and ".join(PROGRAM_NAMES)
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        if paths := _find_in(directory):
            return paths
        raise ProgramsMissing(f"{DIRECTORY_VARIABLE} is {directory}, which lacks one of {names}")
    if paths := _find_in(None) or _find_in(str(INSTALL_PREFIX / "bin")):
        return paths
    if micromamba := shutil.which("micromamba"):
        print(f"Installing conda-forge's {PACKAGE} into {INSTALL_PREFIX}", flush=True)
        command = [
            micromamba,
            "create",
            "-qy",
            "-p",
            str(INSTALL_PREFIX),
            "-c",
            "conda-forge",
            PACKAGE,
        ]
        subprocess.run(command, check=False)
        if paths := _find_in(str(INSTALL_PREFIX / "bin")):
            return paths
    raise ProgramsMissing(
        f"{names} are needed. Put them on the PATH, set {DIRECTORY_VARIABLE} to their directory,"
        f" or install micromamba, so that conda-forge's {PACKAGE} can be installed automatically."
    )


def _find_in(directory: str | None) -> list[str]:
    """Returns the programs in `directory`, or on the PATH if it is None. It is both or neither."""
    paths = [path for name in PROGRAM_NAMES if (path := shutil.which(name, path=directory))]
    return [os.path.abspath(path) for path in paths] if len(paths) == len(PROGRAM_NAMES) else []
