"""Checks the table of moved modules."""

import pkgutil
import re
import subprocess
import sys
from importlib import import_module

from tests.harness.fork_server import ROOT
from tests.surface.import_paths import modules_in
from vard_http.moved import MOVED_PACKAGES, NEW_PATHS, OLD_NAMES

MOVED = {f"vard_http.{old}": f"vard_http.{new}" for old, new in NEW_PATHS.items()}

PACKAGES = {f"vard_http.{old}" for old in MOVED_PACKAGES}
MODULES = {old: new for old, new in MOVED.items() if old not in PACKAGES}

FROM_IMPORT = re.compile(r"from (vard_http[\w.]*) import (\([^)]*\)|.*)")
DOTTED_PATH = re.compile(r"vard_http(?:\.\w+)+")


def test_an_old_path_yields_the_very_module_of_the_new_one():
    for old, new in MODULES.items():
        assert import_module(old) is import_module(new)
        assert import_module(old).__spec__.name == new


def test_a_moved_module_and_its_old_names_can_be_imported_from_its_old_package():
    """Needs a new process, because importing a full path makes it an attribute of its package."""
    lines = [f"import {new}" for new in MOVED.values()]
    for old, new in MODULES.items():
        package, _, name = old.rpartition(".")
        lines += [f"from {package} import {name}", f"assert {name}.__name__ == {new!r}, {old!r}"]
        lines += [f"{name}.{each}" for each in OLD_NAMES.get(old.removeprefix("vard_http."), ())]
    subprocess.run([sys.executable], input="\n".join(lines), text=True, check=True)


def test_an_old_package_exports_the_classes_and_functions_of_the_new_one():
    for old in PACKAGES:
        for name, value in vars(import_module(MOVED[old])).items():
            if callable(value):
                assert getattr(import_module(old), name) is value


def test_an_old_name_yields_the_very_object_of_the_new_one():
    for path, names in OLD_NAMES.items():
        module = import_module(f"vard_http.{path}")
        assert not hasattr(module, "misspelt")
        for name, target in names.items():
            assert getattr(module, name) is pkgutil.resolve_name(f"vard_http.{target}")


def test_a_star_import_provides_the_old_names_and_the_present_ones():
    for path, names in OLD_NAMES.items():
        imported = {}
        exec(f"from vard_http.{path} import *", imported)
        present = [name for name in vars(import_module(f"vard_http.{path}")) if name[0] != "_"]
        assert imported.keys() >= {*names, *present}, path


def test_present_paths_load_no_legacy_code():
    present = {f"vard_http.{NEW_PATHS.get(path, path)}" for path in OLD_NAMES}
    program = f"import sys, {', '.join(sorted(present))}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert "vard_http.legacy" not in loaded


def test_no_module_is_hidden_by_an_old_path():
    assert not MOVED.keys() & modules_in(ROOT).keys()


def paths_in(source):
    """Yields the paths in imports, strings and comments, and the packages above each."""
    for module, names in FROM_IMPORT.findall(source):
        yield from (f"{module}.{name}" for name in re.findall(r"(?<!as )\b\w+", names))
    for path in DOTTED_PATH.findall(source):
        while path:
            yield path
            path = path.rpartition(".")[0]


def test_our_own_source_uses_no_old_path():
    uses = {
        (module, path)
        for package in ("vard_http", "loadtest", "scripts", "tests")
        for module, file in modules_in(ROOT, package).items()
        for path in paths_in(file.read_text())
        if path in MOVED and not module.startswith("tests.surface.")
    }
    assert not uses
