"""Checks that no modules of vard_http import each other in a cycle, even for type checking."""

import ast
import graphlib
from pathlib import Path

import vard_http

PACKAGE = Path(vard_http.__file__).parent


def module_name(path):
    parts = path.relative_to(PACKAGE.parent).with_suffix("").parts
    return ".".join(parts).removesuffix(".__init__")


def imported_modules(path, modules):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                submodule = f"{node.module}.{alias.name}"
                yield submodule if submodule in modules else node.module


def test_the_import_graph_has_no_cycle():
    modules = {module_name(path): path for path in PACKAGE.rglob("*.py")}
    graph = {
        name: set(imported_modules(path, modules)) & modules.keys()
        for name, path in modules.items()
    }
    # On a cycle this raises CycleError, which lists the modules.
    order = list(graphlib.TopologicalSorter(graph).static_order())
    assert order.index("vard_http.raft.core") < order.index("vard_http._replica.replica")
