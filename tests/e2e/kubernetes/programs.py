"""Finds kube-apiserver, kube-controller-manager and kubeadm, or installs them."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.harness.paths import ROOT

PROGRAM_NAMES = ("kube-apiserver", "kube-controller-manager", "kubeadm")
DIRECTORY_VARIABLE = "KUBERNETES_BIN"
PACKAGE = "kubernetes-server"
INSTALL_PREFIX = ROOT / "build" / "kubernetes"


class Programs(NamedTuple):
    """Holds the path of each program in PROGRAM_NAMES."""

    apiserver: str
    manager: str
    kubeadm: str


class ProgramsMissing(Exception):
    """The programs are not installed. The message explains how to get them."""


def find_programs() -> Programs:
    """Returns the paths of the programs. Raises ProgramsMissing."""
    names = ", ".join(PROGRAM_NAMES)
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        if paths := _find_in(directory):
            return paths
        raise ProgramsMissing(f"{DIRECTORY_VARIABLE} is {directory}, which lacks one of {names}")
    if paths := _find_in(None) or _find_in(str(INSTALL_PREFIX / "bin")):
        return paths
    _install(PACKAGE, INSTALL_PREFIX)
    if paths := _find_in(str(INSTALL_PREFIX / "bin")):
        return paths
    raise ProgramsMissing(
        f"{names} are needed. Put them on the PATH, set {DIRECTORY_VARIABLE} to their directory,"
        f" or install micromamba, so that conda-forge's {PACKAGE} can be installed automatically."
    )


def are_obtainable() -> bool:
    """Returns whether `find_programs` would find them or could install them."""
    if directory := os.environ.get(DIRECTORY_VARIABLE):
        return bool(_find_in(directory))
    installed = _find_in(None) or _find_in(str(INSTALL_PREFIX / "bin"))
    return bool(installed or shutil.which("micromamba"))


def find_kubectl() -> str:
    """Raises ProgramsMissing."""
    prefix = INSTALL_PREFIX.with_name("kubectl")
    path = os.pathsep.join([*os.get_exec_path(), str(prefix / "bin")])
    if not shutil.which("kubectl", path=path):
        _install("kubernetes-client", prefix)
    if found := shutil.which("kubectl", path=path):
        return found
    raise ProgramsMissing("kubectl is needed. Put it on the PATH, or install micromamba.")


def _install(package: str, prefix: Path) -> None:
    if micromamba := shutil.which("micromamba"):
        print(f"Installing conda-forge's {package} into {prefix}", flush=True)
        command = [micromamba, "create", "-qy", "-p", str(prefix), "-c", "conda-forge", package]
        subprocess.run(command, check=False)


def _find_in(directory: str | None) -> Programs | None:
    """Searches `directory`, or the PATH if it is None. Returns None if any program is missing."""
    paths = [path for name in PROGRAM_NAMES if (path := shutil.which(name, path=directory))]
    return Programs(*map(os.path.abspath, paths)) if len(paths) == len(PROGRAM_NAMES) else None
