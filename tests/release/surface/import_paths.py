"""The lines `import MODULE` and `import MODULE:NAME`, which only a release adds to the record."""

import ast
import pkgutil
import re

from loadtest.releases import version_key

ALL_PATHS_KEPT_SINCE = (0, 7, 0)
CLIENT_PATHS_KEPT_SINCE = (0, 5, 0)
"""Of earlier releases, only the public names that extract.py finds are kept."""


def modules_in(root, package="vard_http"):
    """Maps the names of a package's modules to their files."""
    return {
        ".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__"): file
        for file in (root / package).rglob("*.py")
    }


def frozen_modules_in(root):
    """A module or package whose name begins with an underscore may change in any release."""
    return {
        name: file for name, file in modules_in(root).items() if not re.search(r"\._[^_]", name)
    }


def import_lines(root, version):
    """Yields a release's modules, and their functions and classes."""
    if version_key(version) < CLIENT_PATHS_KEPT_SINCE:
        return
    for module, file in frozen_modules_in(root).items():
        is_client = module.split(".")[1:2] == ["client"]
        if not is_client and version_key(version) < ALL_PATHS_KEPT_SINCE:
            continue
        yield f"import {module}"
        for node in ast.parse(file.read_bytes()).body:
            is_definition = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
            if is_definition and not node.name.startswith("_"):
                yield f"import {module}:{node.name}"


def can_import(line):
    module, _, name = line.removeprefix("import ").partition(":")
    try:
        pkgutil.resolve_name(f"{module}:{name}")
    except (ImportError, AttributeError):
        return False
    return True
