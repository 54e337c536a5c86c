"""The Dockerfile and the compose file, as far as possible without Docker."""

import re
import subprocess
import sys
from fnmatch import fnmatch
from importlib import metadata
from typing import Any

import pytest
import yaml

from tests.harness.paths import DOCS, ROOT
from tests.harness.servers.processes import start_server
from vard_http._config import check_bootstrap, load

pytestmark = pytest.mark.ci

DOCKERFILE = (ROOT / "Dockerfile").read_text().replace("\\\n", " ")
COMPOSE = yaml.safe_load((ROOT / "config" / "compose.yaml").read_text())
MEMBERS = ("node1", "node2", "node3")


def variables_of_the_image() -> dict[str, str]:
    environment = re.search(r"^ENV (.*)$", DOCKERFILE, re.MULTILINE)
    assert environment is not None
    return dict(re.findall(r"\b(VARD_\w+)=(\S+)", environment[1]))


def settings_of(service: dict[str, Any]) -> dict[str, str]:
    own: dict[str, str] = service["environment"]
    return variables_of_the_image() | own


def test_the_files_that_the_image_copies_exist_and_are_not_ignored() -> None:
    rules = (ROOT / ".dockerignore").read_text().split()
    included = [rule[1:] for rule in rules if rule.startswith("!")]
    copies = re.findall(r"^COPY (?!--from)(.+) \S+$", DOCKERFILE, re.MULTILINE)
    sources = [source for line in copies for source in line.split()]
    assert {"LICENSE", "pyproject.toml", "vard_http"} <= set(sources)
    for source in sources:
        assert (ROOT / source).exists()
        assert any(fnmatch(source, pattern) for pattern in included)


def test_all_stages_have_one_base_with_a_fixed_python_and_debian() -> None:
    bases = set(re.findall(r"^FROM (\S+)", DOCKERFILE, re.MULTILINE))
    assert bases == {"$BASE"}
    assert re.search(r"^ARG BASE=python:3\.\d+-slim-\w+$", DOCKERFILE, re.MULTILINE)


def test_the_images_can_back_up_to_a_bucket() -> None:
    assert re.findall(r"pip install .* '(\.\S*)'", DOCKERFILE) == [".[s3]"]


def test_the_image_runs_as_a_dedicated_numeric_user_and_group() -> None:
    (number,) = re.findall(r"^USER ([1-9]\d*):\1$", DOCKERFILE, re.MULTILINE)
    made = re.findall(r"groupadd --gid (\d+) .* useradd --uid (\d+) --gid (\d+) ", DOCKERFILE)
    assert made == [(number,) * 3]


def test_the_commands_and_the_compose_file_publish_ports_to_this_machine_only() -> None:
    pages = (DOCKERFILE, (DOCS / "start/deploy.md").read_text())
    published = [port for page in pages for port in re.findall(r"docker run -p (\S+)", page)]
    assert len(published) == 2
    published += [port for entry in COMPOSE["services"].values() for port in entry["ports"]]
    assert [port for port in published if not port.startswith("127.0.0.1:")] == []


def test_the_tests_run_with_the_versions_that_the_image_installs() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pinned = {re.sub(r"[-_.]+", "-", line.partition("==")[0]).lower(): line for line in lines}
    needed = [entry for entry in metadata.requires("vard-http") or () if "extra ==" not in entry]
    for name in (re.split(r"[<>=]", entry)[0].lower() for entry in needed):
        assert pinned[name].endswith(f"=={metadata.version(name)}"), "`make lint` installs it"


def test_the_variables_of_the_image_are_a_valid_configuration() -> None:
    config = load([], variables_of_the_image())
    expected = "listening on all addresses but"  # the image advertises only localhost
    assert [entry for entry in config.warnings if not entry.startswith(expected)] == []
    check_bootstrap(config)


@pytest.mark.parametrize("name", MEMBERS)
def test_each_service_of_the_compose_file_is_a_member_of_the_cluster(name: str) -> None:
    config = load([], settings_of(COMPOSE["services"][name]))
    assert config.name == name
    assert tuple(config.initial_cluster) == MEMBERS
    assert config.initial_cluster[name] == config.initial_advertise_peer_urls
    assert config.warnings == ()


def test_prometheus_scrapes_each_member_of_the_compose_file() -> None:
    scraped = yaml.safe_load((ROOT / "config" / "prometheus" / "prometheus.yml").read_text())
    (job,) = scraped["scrape_configs"]
    (static,) = job["static_configs"]
    assert static["targets"] == [f"{member}:2379" for member in MEMBERS]


def test_the_files_that_the_compose_file_mounts_are_there() -> None:
    mounts = [entry for service in COMPOSE["services"].values() for entry in service["volumes"]]
    files = [mount.partition(":")[0] for mount in mounts if mount.startswith(".")]
    assert len(files) == 3
    for file in files:
        assert (ROOT / "config" / file).is_dir()


def health_check(url: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "config" / "healthcheck.py"), url]
    return subprocess.run(command, capture_output=True, text=True)


def test_the_health_check_passes_only_for_a_healthy_member() -> None:
    with start_server("vard", ["--quota-backend-bytes=1000"]) as server:
        url = f"{server.endpoint.client_url}/health"
        assert health_check(url).returncode == 0
        with server.connect() as connection:
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            connection.request("PUT", "/v2/keys/a", form, b"value=" + b"v" * 2000)
        unhealthy = health_check(url)
        assert (unhealthy.returncode, unhealthy.stdout.split()[0]) == (1, "503")
        server.kill()
        assert health_check(url).returncode == 1
