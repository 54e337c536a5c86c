"""Keeps modules, functions and classes importable under their paths of earlier releases.

An old path yields the very module that the new path does, so classes compare equal and patches
reach both. The project's own code uses only the new paths.
"""

import sys
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import TYPE_CHECKING, Final

from vard_http._compat.old_methods import OLD_METHODS, restore_classes
from vard_http._compat.old_names import OLD_EXPORTS, OLD_NAMES
from vard_http._compat.old_paths import (
    MOVED_PACKAGES,
    NEW_PATHS,
    find_source,
    present_path,
    without_layer,
)

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # Importing importlib.abc would slow down every start.

_PREFIX: Final = "vard_http."

_WITHOUT_SOURCE: Final = "client.legacy"
"""This package and its modules consist only of their `OLD_NAMES`."""

_AMENDED: Final = {*OLD_NAMES, *OLD_EXPORTS, *OLD_METHODS}
"""These present modules get something back when they are loaded."""


def install(root: ModuleType) -> None:
    """Makes the old paths work, as imports and as attributes of the package `vard_http`."""
    sys.meta_path.insert(0, MovedModules())
    vars(root)["__getattr__"] = partial(_old_submodule, root)


class MovedModules(Loader):
    """A finder and loader for `sys.meta_path`.

    It must precede the standard finders. They would search the folder of a moved package, and
    execute its modules a second time under their old names.
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Returns a spec for an old path, or for a present module that has old names."""
        if not name.startswith(_PREFIX):
            return None
        asked = name.removeprefix(_PREFIX)
        present = present_path(asked)
        if present is None or (present == asked and present not in _AMENDED):
            return None
        source = find_source(present)
        if present == asked and source is not None and source.loader is not None:
            source.loader = _OldNamesLoader(source.loader)
            return source
        alias = ModuleSpec(name, self, is_package=present == _WITHOUT_SOURCE)
        if source is not None:
            alias.origin = source.origin
            alias.submodule_search_locations = source.submodule_search_locations
        return alias

    def create_module(self, spec: ModuleSpec) -> None:
        """Requests an empty module. The real one would have its `__spec__` overwritten."""

    def exec_module(self, module: ModuleType) -> None:
        """Replaces or fills the empty module. An import returns what `sys.modules` holds then."""
        asked = module.__name__.removeprefix(_PREFIX)
        present = present_path(asked)
        if asked == present:
            vars(module).update({name: _resolve(new) for name, new in OLD_NAMES[asked].items()})
        elif asked in MOVED_PACKAGES:
            _fill_package(module, import_module(f"{_PREFIX}{present}"))
        else:
            old_path = without_layer(asked)
            actual = old_path if old_path in MOVED_PACKAGES else present
            real = sys.modules[module.__name__] = import_module(f"{_PREFIX}{actual}")
            # A thread that has waited for this import gets the empty module, and not the real one.
            vars(module).update(item for item in [*vars(real).items()] if item[0][0] != "_")
            vars(module)["__getattr__"] = partial(getattr, real)

    def get_code(self, name: str) -> CodeType | None:
        """Returns the code that `python -m` runs for an old path."""
        source = find_source(present_path(name.removeprefix(_PREFIX)) or name)
        if source is None:
            return None
        # The loaders of files and of zip archives both have this method.
        code: CodeType | None = source.loader.get_code(source.name)  # type: ignore[union-attr]
        return code


class _OldNamesLoader(Loader):
    """Loads a module that is still in use, and resolves its old names only when they are read.

    A `__getattr__` in the module's own source would make mypy accept every misspelt import.
    """

    def __init__(self, loader: Loader) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> object:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        path = module.__name__.removeprefix(_PREFIX)
        restore_classes(module, path)
        if path in OLD_EXPORTS:
            vars(module)["__all__"] += OLD_EXPORTS[path]
        if path in OLD_NAMES:
            vars(module)["__getattr__"] = partial(_missing_attribute, module)


def _missing_attribute(module: ModuleType, name: str) -> object:
    """Returns what an old name of a module stands for. Raises AttributeError."""
    old_names = OLD_NAMES[module.__name__.removeprefix(_PREFIX)]
    if name == "__all__":  # Without it, `import *` would leave the old names out.
        return [known for known in (*vars(module), *old_names) if not known.startswith("_")]
    return _resolve(old_names[name]) if name in old_names else _old_submodule(module, name)


def _old_submodule(package: ModuleType, name: str) -> ModuleType:
    """Imports a module that is or was in a package. Raises AttributeError if there is none."""
    path = f"{package.__name__}.{name}".removeprefix(_PREFIX)
    if name.startswith("_") or present_path(path) is None:
        raise AttributeError(f"module {package.__name__!r} has no attribute {name!r}")
    return import_module(_PREFIX + path)


def _fill_package(old: ModuleType, new: ModuleType) -> None:
    """Copies a package's names, except those that stood for another module in the old one."""
    old_path = old.__name__.removeprefix(_PREFIX)
    for name, value in vars(new).items():
        if f"{old_path}.{name}" not in NEW_PATHS:
            vars(old).setdefault(name, value)
    vars(old)["__getattr__"] = partial(_old_submodule, old)


def _resolve(target: str) -> object:
    """Imports an object that is given as `module:name`."""
    path, _, name = target.partition(":")
    return getattr(import_module(_PREFIX + path), name)
