"""A pytest plugin: `--http-server=aiohttp` runs any test on members with that server.

It applies to the processes of `processes.Server` and to embedded members. A test that names a
server itself keeps its choice, because the last flag counts.
"""

from importlib import import_module

import pytest

CHOICES = ("builtin", "aiohttp")

_flags = []


def choose(name):
    """Sets the server of all members that start from now on."""
    _flags[:] = [f"--http-server={name}"]


def flags():
    """Returns the flags that a member gets before those of its test."""
    return list(_flags)


def pytest_addoption(parser):
    parser.addoption("--http-server", choices=CHOICES, help="the HTTP server of the tests' members")


def pytest_configure(config):
    if name := config.getoption("http_server"):
        choose(name)
        keywords = import_module("vard_http.embed.keywords")
        load = keywords.load
        patch = pytest.MonkeyPatch()
        patch.setattr(keywords, "load", lambda argv, environ: load([*_flags, *argv], environ))
        config.add_cleanup(patch.undo)
