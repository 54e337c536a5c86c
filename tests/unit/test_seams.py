"""Checks the uses of the seams that ruff's list of banned names cannot tell apart."""

import ast
from pathlib import Path

import pytest

import vard_http

PACKAGE = Path(vard_http.__file__).parent
TOOLS = ("_vardctl", "_cli/deploy", "_cli/dev", "embed")
CONNECTION_SEAMS = {"_dial/dialing.py", "_listener/listeners.py"}


@pytest.fixture(scope="module")
def modules():
    paths = (path.relative_to(PACKAGE) for path in PACKAGE.rglob("*.py"))
    return {
        str(path): ast.parse((PACKAGE / path).read_text())
        for path in paths
        if not str(path).startswith(TOOLS)
    }


def opens_tcp(node):
    match node:
        case ast.Call(ast.Attribute(ast.Name("dialing"))):
            return False
        case ast.Call(ast.Attribute(attr="socket" | "create_connection" | "create_server")):
            return "AF_UNIX" not in ast.unparse(node)
    return False


def uses_a_clock_at_import(node):
    match node:
        case ast.Attribute(ast.Name("clocks")):
            return True
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Lambda():
            return uses_a_clock_at_import(node.args)
    return any(map(uses_a_clock_at_import, ast.iter_child_nodes(node)))


def test_only_the_seams_open_tcp_sockets(modules):
    found = {name for name, tree in modules.items() if any(map(opens_tcp, ast.walk(tree)))}
    assert found == CONNECTION_SEAMS


def test_no_clock_is_bound_before_it_can_be_replaced(modules):
    assert not [name for name, tree in modules.items() if uses_a_clock_at_import(tree)]
