"""Builds the sdist and the wheel, and installs the wheel into a new environment."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Callable
from pathlib import Path

from tests.harness.clients.wire import FORM
from tests.harness.paths import DOCS
from tests.harness.servers.processes import Server

_NOT_SOURCE = shutil.ignore_patterns(
    ".git", ".venv*", ".*cache", "__pycache__", ".hypothesis", "*.egg-info", "*.vard"
)
_TOP_LEVEL_OUTPUT = {"build", "dist", "site"}


def build(source: Path, to: Path) -> tuple[Path, Path]:
    """Builds the sdist of a copy of `source`, then the wheel from the sdist, and returns both.

    It uses the running environment's setuptools, so nothing is downloaded. Raises
    CalledProcessError.
    """

    def ignored(directory: str, names: list[str]) -> set[str]:
        output = _TOP_LEVEL_OUTPUT if Path(directory) == source else set()
        return _NOT_SOURCE(directory, names) | output

    copy = to / "source"
    shutil.copytree(source, copy, ignore=ignored)
    command = ("-m", "build", "--no-isolation", "--outdir", str(to), str(copy))
    _run(sys.executable, *command)
    (sdist,), (wheel,) = to.glob("*.tar.gz"), to.glob("*.whl")
    return sdist, wheel


def install(wheel: Path, directory: Path, *also: str, download: bool) -> Path:
    """Installs the wheel into a new virtual environment and returns its bin directory.

    Its dependencies and the packages `also` are downloaded if `download` is set, and otherwise
    shared with the running environment. Raises CalledProcessError.
    """
    _run(sys.executable, "-m", "venv", "--without-pip", str(directory))
    bin_directory = directory / "bin"
    if not download:
        (site,) = directory.glob("lib/python*/site-packages")
        shared = [path for path in sys.path if path.endswith("-packages")]
        (site / "shared.pth").write_text("\n".join(shared))
    pip = ("-m", "pip", "--python", str(bin_directory / "python"), "install", "-q")
    offline_flags = () if download else ("--no-deps", "--no-index")
    _run(sys.executable, *pip, *offline_flags, str(wheel), *also)
    return bin_directory


def names(distribution: Path) -> set[str]:
    """Returns the paths in a wheel, or in an sdist without its top directory."""
    if distribution.suffix == ".whl":
        with zipfile.ZipFile(distribution) as wheel:
            return set(wheel.namelist())
    with tarfile.open(distribution) as sdist:
        files = [member.name for member in sdist.getmembers() if member.isfile()]
    return {name.partition("/")[2] for name in files}


class InstalledServer(Server):
    """A member that is run by the command which the wheel installed."""

    def __init__(self, commands: Path) -> None:
        super().__init__("vard")
        self._program = str(commands / "vard-http")

    def command(self) -> list[str]:
        _python, _dash_m, _package, *flags = super().command()
        return [self._program, *flags]


def output(commands: Path, name: str, *arguments: str) -> str:
    """Runs an installed command outside the project directory and returns its output."""
    return _run(str(commands / name), *arguments, cwd=commands)


def smoke_test_installation(
    commands: Path, report: Callable[[str], None] = lambda line: None
) -> None:
    """Writes and reads a key with the installed server and the installed vardctl."""
    with InstalledServer(commands) as server:
        server.start()
        with server.connect() as connection:
            form = {"Content-Type": FORM}
            written = connection.request("PUT", "/v2/keys/message", form, b"value=hello")
            read = connection.request("GET", "/v2/keys/message")
        url = server.endpoint.client_url
        printed = output(commands, "vardctl", "--endpoints", url, "get", "/message")
    for response in (written, read):
        report(response.body.decode().rstrip())
        assert response.status in (200, 201)
    assert b'"value":"hello"' in read.body
    assert printed == "hello\n"


def run_embedding_examples(commands: Path, directory: Path) -> str:
    """Runs the examples of docs/guides/embedding.md on an installation. Returns pytest's output.

    Each example becomes a test file in `directory`. One that is a program runs when it is imported.
    """
    page = (DOCS / "guides/embedding.md").read_text()
    for number, example in enumerate(re.findall(r"```python\n(.*?)```", page, re.DOTALL)):
        (directory / f"test_example_{number}.py").write_text(example)
    return _run(str(commands / "python"), "-m", "pytest", "-q", cwd=directory)


def _run(*command: str, cwd: Path | None = None) -> str:
    """Runs a command and returns its standard output. If it fails, all output is printed."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    result = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True)
    if result.returncode:
        print(result.stdout, result.stderr, sep="\n", file=sys.stderr)
    result.check_returncode()
    return result.stdout
