"""Checks that the python-etcd tests use the library's whole public API."""

import ast
import inspect
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import etcd
import etcd.auth
import etcd.client
import etcd.lock
import pytest

pytestmark = pytest.mark.ci

MODULES = (etcd, etcd.auth, etcd.client, etcd.lock)

USED_INDIRECTLY = {
    "EtcdAuthBase": "the base class of EtcdUser and EtcdRole",
    "EtcdResult": "the return type of Client's methods",
    "parse_headers": "sets the indexes of every EtcdResult",
}


def public_names(module: ModuleType) -> Iterator[str]:
    """Yields the names of a module's classes, and of their public methods and properties."""
    for name, value in vars(module).items():
        if inspect.isclass(value) and value.__module__.startswith("etcd"):
            yield name
            for base in value.__mro__:
                if base.__module__.startswith("etcd"):
                    yield from (member for member in vars(base) if not member.startswith("_"))


def options() -> set[str]:
    """Returns the keyword arguments of Client() and its methods."""
    client = etcd.Client
    names = set(inspect.signature(client).parameters)
    return names.union(client._comparison_conditions, client._read_options, client._del_conditions)


@pytest.fixture(scope="module")
def trees() -> list[ast.AST]:
    names = ("python_etcd_scenarios.py", "test_python_etcd.py", "test_python_etcd_connections.py")
    return [ast.parse(Path(__file__).with_name(name).read_text()) for name in names]


def test_every_class_method_and_property_is_used(trees: list[ast.AST]) -> None:
    public = {name for module in MODULES for name in public_names(module)}
    nodes = [node for tree in trees for node in ast.walk(tree)]
    used = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
    assert public - used == USED_INDIRECTLY.keys()
    assert len(public) > 60


def test_every_option_is_used(trees: list[ast.AST]) -> None:
    nodes = [node for tree in trees for node in ast.walk(tree)]
    used = {node.arg for node in nodes if isinstance(node, ast.keyword)}
    assert sorted(options() - used) == []
