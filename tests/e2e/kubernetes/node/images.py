"""Builds images like the Dockerfile's, on conda-forge's Python, for `ctr images import`."""

import compileall
import hashlib
import json
import os
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path

from loadtest.releases import LAST_RELEASE, unpack
from tests.harness.paths import ROOT
from vard_http import __version__

CACHE = ROOT / "build/node"

PAUSE = "localhost/pause:1"
"""It also has a shell."""

_PYTHON = (ROOT / ".python-version").read_text().strip()
_PREFIX = f"opt/python-{_PYTHON}"
_PACKAGES = f"{_PREFIX}/lib/python{_PYTHON}/site-packages"
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def build(archive):
    """Includes localhost/vard-http of this source and of the last release."""
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        content = work / "content"
        content.mkdir()
        debian = _add_layer(content, _debian())
        python = _add_layer(content, _python(work))
        dependencies = _add_layer(content, _dependencies(work))
        manifest = [_add_image(content, PAUSE, [debian], ["catatonit", "-P"])]
        sources = {LAST_RELEASE: unpack(LAST_RELEASE, work), __version__: ROOT}
        for version, source in sources.items():
            server = _add_layer(content, _server(source, work / version))
            layers = [debian, python, dependencies, server]
            name = f"localhost/vard-http:{version}"
            manifest.append(_add_image(content, name, layers, ["vard-http"]))
        (content / "manifest.json").write_text(json.dumps(manifest))
        _pack(content, archive)


def _debian():
    layer = CACHE / "debian.tar"
    if not layer.exists():
        partial = CACHE / "partial.tar"
        # Without libstdc++, crc32c falls back to Python.
        packages = ("--variant=essential", "--include=libstdc++6,catatonit")
        subprocess.run(["mmdebstrap", "--quiet", *packages, "bookworm", partial], check=True)
        partial.rename(layer)
    return layer


def _python(work):
    layer = CACHE / f"python-{_PYTHON}.tar"
    if not layer.exists():
        command = ("scripts/install-programs", f"python-{_PYTHON}")
        subprocess.run(command, cwd=ROOT, env={**os.environ, "PYTHONS_DIR": work}, check=True)
        partial = CACHE / "partial.tar"
        with tarfile.open(partial, "w") as tar:
            tar.add(work / f"python-{_PYTHON}", _PREFIX)
        partial.rename(layer)
    return layer


def _dependencies(work):
    constraints = ROOT / "constraints.txt"
    layer = CACHE / f"dependencies-{_PYTHON}-{_digest(constraints)}.tar"
    if not layer.exists():
        root = work / "dependencies"
        command = (
            *(sys.executable, "-m", "pip", "install", "--quiet", f"--target={root / _PACKAGES}"),
            *(f"--python-version={_PYTHON}", "--only-binary=:all:", f"--constraint={constraints}"),
            *tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"],
        )
        subprocess.run(command, check=True)
        _pack(root, CACHE / "partial.tar").rename(layer)
    return layer


def _server(source, root):
    package = shutil.copytree(source / "vard_http", root / _PACKAGES / "vard_http")
    compileall.compile_dir(package, quiet=1)  # A pod's root is read-only.
    programs = root / "usr/local/bin"
    programs.mkdir(parents=True)
    shutil.copy(ROOT / "config/etcd.sh", programs / "etcd")
    (programs / "vard-http").write_text(
        f'#!/bin/sh\nexec /{_PREFIX}/bin/python -m vard_http "$@"\n'
    )
    for program in programs.iterdir():
        program.chmod(0o755)
    return _pack(root, root.with_name(f"{root.name}.tar"))


def _add_layer(content, layer):
    digest = _digest(layer)
    (content / digest).symlink_to(layer)
    return digest


def _add_image(content, name, layers, entrypoint):
    config = {
        "os": "linux",
        "architecture": _ARCHITECTURES[platform.machine()],
        "config": {"Entrypoint": entrypoint, "Env": ["PATH=/usr/local/bin:/usr/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}" for layer in layers]},
    }
    path = content / f"{layers[-1]}.json"
    path.write_text(json.dumps(config))
    return {"Config": path.name, "RepoTags": [name], "Layers": layers}


def _pack(directory, archive):
    with tarfile.open(archive, "w", dereference=True) as tar:
        for path in directory.iterdir():
            tar.add(path, path.name)
    return archive


def _digest(path):
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
