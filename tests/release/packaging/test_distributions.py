"""The contents of the sdist and the wheel, and that the installed wheel works."""

import re
from pathlib import Path

import pytest

from tests.harness.paths import ROOT
from tests.harness.servers.distributions import (
    build,
    install,
    names,
    output,
    run_embedding_examples,
    smoke_test_installation,
)
from tests.release.surface.surface import recorded
from vard_http import __version__

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    return build(ROOT, tmp_path_factory.mktemp("dist"))


@pytest.fixture(scope="module")
def commands(built: tuple[Path, Path], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns the bin directory of an environment with the wheel installed."""
    return install(built[1], tmp_path_factory.mktemp("installed") / "venv", download=False)


def source_files(*folders: str) -> set[str]:
    found = (path for folder in folders for path in (ROOT / folder).rglob("*"))
    return {
        str(path.relative_to(ROOT))
        for path in found
        if path.is_file() and "__pycache__" not in path.parts
    }


def test_the_wheel_holds_the_package_with_its_data_and_nothing_else(
    built: tuple[Path, Path],
) -> None:
    in_wheel = {name for name in names(built[1]) if ".dist-info/" not in name}
    pages = {f"vard_http/{name}" for name in source_files("docs") if name.endswith(".md")}
    assert in_wheel == source_files("vard_http") | pages


def test_an_installation_has_the_sections_that_its_messages_cite(commands: Path) -> None:
    section = output(commands, "vardctl", "docs", "docs/guides/troubleshooting.md#a-slow-disk")
    assert section.startswith("## A slow disk")


def test_the_sdist_holds_the_whole_project(built: tuple[Path, Path]) -> None:
    top = {"LICENSE", "README.md", "CHANGELOG.md", "CONTRIBUTING.md", "Makefile", "pyproject.toml"}
    wanted = top | source_files("vard_http", "tests", "docs", "config", "loadtest", "scripts")
    assert wanted - names(built[0]) == set()


def test_the_metadata_name_the_licence_and_the_version(commands: Path) -> None:
    (metadata,) = commands.parent.glob("lib/*/site-packages/vard_http-*.dist-info/METADATA")
    fields = dict(re.findall(r"^([\w-]+): (.*)$", metadata.read_text(), re.MULTILINE))
    assert (fields["Version"], fields["License-Expression"]) == (__version__, "BSD-2-Clause")
    assert (metadata.parent / "licenses" / fields["License-File"]).exists()


@pytest.mark.parametrize("command", ["vard-http", "vardctl"])
def test_an_installed_command_prints_its_version(command: str, commands: Path) -> None:
    assert __version__ in output(commands, command, "--version")


def test_the_installed_server_and_client_store_a_key(commands: Path) -> None:
    smoke_test_installation(commands)


def test_the_embedding_examples_pass_with_the_installed_plugin(commands, tmp_path):
    assert "\n4 passed in " in run_embedding_examples(commands, tmp_path)


TYPED_PROGRAM = """
from typing import assert_type

from aiohttp.web import Application

from vard_http import client, pytest_plugin, raft
from vard_http.client import v3
from vard_http.embed import Server
from vard_http.httpapi import create_app

with Server() as server:
    assert_type(client.Client(server.endpoint).set("/k", "v"), client.Result)
    assert_type(v3.Client(server.endpoint).get("k"), v3.KeyValue | None)
    assert_type(create_app(server.member), Application)
    assert_type(raft.HardState(1, 1, 0).commit, int)
    print(pytest_plugin.etcd, client.Misspelt)  # type: ignore[attr-defined]
"""


def test_mypy_follows_the_public_modules_of_the_installed_wheel(commands, tmp_path):
    arguments = ("--strict", f"--cache-dir={tmp_path}", "-c", TYPED_PROGRAM)
    assert "no issues" in output(commands, "python", "-m", "mypy", *arguments)


def test_the_installed_wheel_has_all_public_names(commands, tmp_path):
    # Attributes and parameters are left out, because instances alone may have them.
    matches = (re.fullmatch(r"python ((?:[a-z0-9_]+\.)+[A-Z]\w*)", line) for line in recorded())
    paths = sorted(match[1] for match in matches if match)
    assert {"vard_http.client.Client", "vard_http.embed.Server"} <= set(paths)
    lines = [f"pkgutil.resolve_name({path!r})" for path in paths]
    program = tmp_path / "imports.py"
    program.write_text(
        "\n".join(["import pkgutil, vard_http", *lines, "print(vard_http.__file__)"])
    )
    assert output(commands, "python", str(program)).startswith(str(commands.parent))


def test_the_newest_heading_of_the_changelog_is_this_version() -> None:
    headings = re.findall(r"^## \[(.+?)\]", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert headings[0] == __version__
