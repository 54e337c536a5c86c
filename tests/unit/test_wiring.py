"""Rules of the architecture that import-linter cannot express."""

import ast
import re
from pathlib import Path

import vard_http

PACKAGE = Path(vard_http.__file__).parent

APIS = ("common", "v2", "v2_gateway", "v3", "vard")

MAX_CONSTRUCTOR_ARGUMENTS = 7


def test_the_apis_do_not_reach_the_core_storage_or_transport():
    component = re.compile(r"replica\.(raft|storage|transport|machine|presence)\b")
    found = [
        f"{path}: {match[0]}"
        for api in APIS
        for path in (PACKAGE / "_api" / api).rglob("*.py")
        for match in component.finditer(path.read_text())
    ]
    assert found == []


def test_the_components_of_the_replica_have_few_constructor_arguments():
    found = [
        f"{path}:{node.lineno}"
        for path in (PACKAGE / "_replica").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.FunctionDef) and node.name == "__init__"
        if len(node.args.args[1:] + node.args.kwonlyargs) > MAX_CONSTRUCTOR_ARGUMENTS
    ]
    assert found == []
