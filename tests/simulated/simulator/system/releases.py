"""The server's code: this source, or the last release under another package name."""

import functools
import importlib
import operator
import os
import pkgutil
import re
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from loadtest.releases import LAST_RELEASE, unpack
from tests.harness.paths import ROOT
from tests.harness.previous_paths import PREVIOUS_ATTRIBUTES, previous_path

_UNPACKED = ROOT / "build" / "renamed-releases"
"""It stays there with its bytecode, which takes seconds to compile."""

_PACKAGE_NAME = re.compile(r'(?<=from )vard_http\b|(?<=")vard_http(?=\.)')
"""Finds it in imports and in names of modules. Elsewhere it may be part of a format."""


class Release(NamedTuple):
    package: str

    def path(self, name):
        """Returns the full dotted path of what this source has at `name` within the package."""
        return f"{self.package}.{name if self is CURRENT else previous_path(name)}"

    def module(self, name):
        """Imports a module by its present path within the package."""
        return importlib.import_module(self.path(name))


CURRENT = Release("vard_http")


@functools.cache
def last_release():
    package = "vard_http_" + LAST_RELEASE.replace(".", "_")
    _UNPACKED.mkdir(parents=True, exist_ok=True)
    if not (_UNPACKED / package).exists():
        with tempfile.TemporaryDirectory(dir=_UNPACKED) as scratch:
            source = unpack(LAST_RELEASE, Path(scratch)) / "vard_http"
            for path in source.rglob("*.py"):
                path.write_text(_PACKAGE_NAME.sub(package, path.read_text("utf-8")), "utf-8")
            with suppress(OSError):  # Another process has been faster.
                os.rename(source, _UNPACKED / package)
    sys.path.append(str(_UNPACKED))
    release = Release(package)
    release.module("_cli.main")
    release.module("_server.member")
    for path, attributes in PREVIOUS_ATTRIBUTES.items():
        owner = pkgutil.resolve_name(release.path(path))
        for present, previous in attributes.items():
            setattr(owner, present, property(operator.attrgetter(previous)))
    return release
