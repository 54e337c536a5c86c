"""Checks that the old import paths yield the present modules."""

import pkgutil
import re
import runpy
import subprocess
import sys
from importlib import import_module
from types import FunctionType
from unittest import mock

import pytest

from loadtest.releases import source_of
from tests.harness.paths import ROOT
from tests.release.surface.import_paths import modules_in
from tests.release.surface.surface import recorded
from vard_http._compat.old_methods import OLD_METHODS
from vard_http._compat.old_names import OLD_NAMES
from vard_http._compat.old_paths import MOVED_PACKAGES, NEW_PATHS, present_path

pytestmark = pytest.mark.smoke

RELEASED = sorted(re.findall(r"(?m)^import vard_http\.([\w.]+)$", "\n".join(recorded())))
MOVED = {
    f"vard_http.{old}": f"vard_http.{present_path(old)}"
    for old in RELEASED
    if present_path(old) != old
}

PACKAGES = {f"vard_http.{old}" for old in MOVED_PACKAGES}
MODULES = {old: new for old, new in MOVED.items() if old not in PACKAGES}

FROM_IMPORT = re.compile(r"from (vard_http[\w.]*) import (\([^)]*\)|.*)")
DOTTED_PATH = re.compile(r'(?<!"-m", ")(?<!-m )vard_http(?:\.\w+)+')


def test_an_old_path_yields_the_very_module_of_the_new_one():
    for old, new in MODULES.items():
        assert import_module(old) is import_module(new)
        assert import_module(old).__spec__.name == new


@pytest.mark.ci
def test_a_moved_module_and_its_old_names_can_be_imported_from_its_old_package():
    """Needs a new process, because importing a full path makes it an attribute of its package."""
    lines = [f"import {new}" for new in MOVED.values()]
    for old, new in MODULES.items():
        package, _, name = old.rpartition(".")
        lines += [f"from {package} import {name}", f"assert {name}.__name__ == {new!r}, {old!r}"]
        lines += [f"{name}.{each}" for each in OLD_NAMES.get(new.removeprefix("vard_http."), ())]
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
        defined = vars(import_module(f"vard_http.{path}"))
        present = [name for name in defined.get("__all__", defined) if name[0] != "_"]
        assert imported.keys() >= {*names, *present}, path


@pytest.mark.ci
@pytest.mark.parametrize("public", ["client", "client.v3", "embed", "raft"])
def test_a_star_import_of_a_public_package_provides_all_that_it_did_in_0_10(public):
    command = [sys.executable, "-c", f"from vard_http.{public} import *; print(*vars())"]
    old = subprocess.check_output(command, cwd=source_of("0.10.0")).split()
    assert set(old) <= set(subprocess.check_output(command, cwd=ROOT).split())


@pytest.mark.ci
def test_present_paths_load_no_legacy_code():
    present = {f"vard_http.{path}" for path in (*OLD_NAMES, *OLD_METHODS)}
    program = f"import sys, {', '.join(sorted(present))}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert "vard_http._compat.legacy" not in loaded


def test_no_module_hides_an_old_path():
    for old, new in NEW_PATHS.items():
        assert present_path(old) == new


def test_the_rules_agree_with_the_files_and_the_table_of_0_10():
    root = source_of("0.10.0")
    for old, new in runpy.run_path(root / "vard_http/moved.py")["NEW_PATHS"].items():
        assert present_path(old) == present_path(new)
    modules = modules_in(root)
    assert len({import_module(name) for name in modules}) == len(modules)


def test_a_patch_through_an_old_path_reaches_a_module_and_a_package():
    for old in ("storage.Storage", "replica.loop.RaftLoop", "httpapi.metrics.family"):
        module, _, name = old.rpartition(".")
        with mock.patch(f"vard_http.{old}") as patched:
            assert getattr(sys.modules[f"vard_http.{present_path(module)}"], name) is patched


@pytest.mark.ci
def test_a_module_that_another_has_imported_is_an_attribute_under_its_old_path():
    program = "import vard_http.cli; vard_http.storage.log; vard_http.httpapi.metrics.family"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.ci
@pytest.mark.parametrize("name", ["vard_http", "vard_http.ctl", "vard_http.ctl.__main__"])
def test_python_m_runs_an_old_path(name):
    command = [sys.executable, "-W", "error", "-m", name, "--version"]
    assert "version" in subprocess.check_output(command, text=True).lower()


@pytest.mark.parametrize("path", ["misspelt", "ctl.misspelt", "v3.mvcc.misspelt", "_base.storage"])
def test_a_path_that_never_existed_is_not_found(path):
    with pytest.raises(ModuleNotFoundError):
        import_module(f"vard_http.{path}")


def test_no_name_inside_a_private_folder_has_an_underscore():
    assert [name for name in modules_in(ROOT) if re.match(r"vard_http\._.*\._[^_]", name)] == []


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
        if path in MOVED and not module.startswith("tests.release.surface.")
    }
    uses.discard(("tests.e2e.embed.test_server", "vard_http.server"))  # It is the name of a logger.
    # One has an example in a docstring, and the other runs on earlier releases too.
    exempt = {"vard_http._compat.old_paths", "tests.release.perf.stepped_server"}
    assert not {(module, path) for module, path in uses if module not in exempt}


IMPORT_IN_THREADS = """
import sys, threading, time
import vard_http

path, statement = sys.argv[1:]
sys.setswitchinterval(1e-6)
first = threading.Thread(target=__import__, args=[path])
first.start()
while path not in sys.modules:  # Now the first thread has begun to execute the module.
    time.sleep(0)
exec(statement.format(path))
"""


@pytest.mark.parametrize(
    ("path", "statement"),
    [
        ("vard_http.config", "from {} import Config"),
        ("vard_http.storage.log", "from {} import LogTable"),
        ("vard_http.storage.log", "import {} as log; log.LogTable"),
        ("vard_http.storage.log", "from {} import *; LogTable"),
    ],
)
def test_two_threads_can_import_an_old_path_at_once(path, statement):
    subprocess.run([sys.executable, "-c", IMPORT_IN_THREADS, path, statement], check=True)


def test_an_old_method_is_an_ordinary_attribute_of_its_class():
    """Tools such as `mock.create_autospec` look into the class itself."""
    for path, methods in OLD_METHODS.items():
        for dotted_name in methods:
            owner, name = dotted_name.split(".")
            found = vars(getattr(import_module(f"vard_http.{path}"), owner))[name]
            assert isinstance(found, FunctionType | property), dotted_name
