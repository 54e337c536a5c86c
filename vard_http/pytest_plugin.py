"""The pytest plugin, with fixtures that run servers inside the test process.

pytest loads it in every run, so the server is imported only when a test uses a fixture.
"""

import os
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from vard_http.client import Client, v3
    from vard_http.embed import Cluster, Server

__all__ = [
    "etcd",
    "etcd_client",
    "etcd_cluster",
    "etcd_environment",
    "etcd_server",
    "etcd_v3_client",
    "pytest_configure",
    "pytest_load_initial_conftests",
]

_SERVER_FIXTURES = ("etcd_cluster", "etcd", "etcd_server")


class _PlainImporter:
    """Imports this package's modules as Python does, from the bytecode that pip has compiled.

    pytest would rewrite the assertions in every module of a distribution that has a plugin. For the
    whole server that takes seconds, in every run if bytecode cannot be cached.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, _: object = None, /) -> ModuleSpec | None:
        if not name.startswith("vard_http."):
            return None
        return PathFinder.find_spec(name, path)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Installs the importer before a conftest.py can import the server."""
    importer = _PlainImporter()
    sys.meta_path.insert(0, importer)
    early_config.add_cleanup(lambda: sys.meta_path.remove(importer))


def pytest_configure(config: pytest.Config) -> None:
    """Registers the marker `etcd_settings`."""
    config.addinivalue_line(
        "markers",
        "etcd_settings(size=3, **settings): configures the fixtures etcd and etcd_cluster",
    )


@pytest.fixture
def etcd(request: pytest.FixtureRequest) -> Iterator[Server]:
    """Returns a server for this test alone. It has no keys, leases, users or history."""
    from vard_http.embed import Server

    settings = _marked_settings(request)
    settings.pop("size", None)
    with Server(**settings) as server:
        yield server


@pytest.fixture(scope="session")
def etcd_server() -> Iterator[Server]:
    """Returns a server that all tests of this process share. It keeps their data."""
    from vard_http.embed import Server

    with Server() as server:
        yield server


@pytest.fixture
def etcd_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Returns a cluster for this test alone, whose three members it may kill, pause or cut off."""
    from vard_http.embed import Cluster

    with Cluster(**_marked_settings(request)) as cluster:
        yield cluster


@pytest.fixture
def etcd_client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """Returns a v2 client of the test's server or cluster."""
    from vard_http.client import Client

    with Client(_endpoints(request)) as client:
        yield client


@pytest.fixture
def etcd_v3_client(request: pytest.FixtureRequest) -> Iterator[v3.Client]:
    """Returns a v3 client of the test's server or cluster."""
    from vard_http.client import v3

    with v3.Client(_endpoints(request)) as client:
        yield client


@pytest.fixture
def etcd_environment(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Sets ETCDCTL_ENDPOINTS to the test's server or cluster, also for child processes.

    It unsets the other variables of etcdctl and vardctl, which could name the developer's own
    cluster. Only the choice of the API stays.
    """
    for name in list(os.environ):
        if name.startswith(("ETCDCTL_", "VARDCTL_", "VARD_CLUSTER")) and not name.endswith("_API"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", ",".join(_endpoints(request)))


def _endpoints(request: pytest.FixtureRequest) -> list[str]:
    """Returns the endpoints of the server fixture that the test uses, by default `etcd`."""
    used = (name for name in _SERVER_FIXTURES if name in request.fixturenames)
    endpoints: list[str] = request.getfixturevalue(next(used, "etcd")).endpoints
    return endpoints


def _marked_settings(request: pytest.FixtureRequest) -> dict[str, Any]:
    """Merges the `etcd_settings` markers. A test's own take precedence over its module's."""
    settings: dict[str, Any] = {}
    for marker in request.node.iter_markers("etcd_settings"):
        if marker.args:
            raise TypeError(f"etcd_settings takes only keyword arguments, not {marker.args!r}")
        settings = {**marker.kwargs, **settings}
    return settings
