"""Opens the data directories that each release wrote, restores its backup and loads its dumps."""

import re

import pytest

from loadtest.releases import ARCHIVES, LAST_RELEASE, VERSIONS, unpack
from tests.harness.clients import v3
from tests.harness.clients.v2 import write
from tests.harness.clients.vardctl import run as vardctl
from tests.harness.paths import ROOT
from tests.harness.samples.release_content import (
    FLAGS,
    PREFIX,
    dump_names,
    expected_content,
    has_v3,
    summarize,
)
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import cluster_created_by, only, tree
from tests.harness.tiers import first_in_smoke
from vard_http import __version__

pytestmark = pytest.mark.ci


@pytest.mark.smoke
def test_every_earlier_release_is_archived():
    listed = re.findall(r"(?m)^## \[([\d.]+)\]", (ROOT / "CHANGELOG.md").read_text())
    assert set(listed) - {__version__} == set(VERSIONS)
    assert [path.parent.name for path in ARCHIVES.glob("*/source.tar.xz")] == [LAST_RELEASE]


@pytest.mark.parametrize("ending", ["killed", "stopped"])
@pytest.mark.parametrize("version", first_in_smoke(reversed(VERSIONS)))
def test_a_directory_has_the_content_and_hash_that_its_release_reported(version, ending):
    with Server("vard", extra_flags=[*FLAGS, "--unauthenticated-api=v2"]) as server:
        unpack(version, server.directory, ending)
        server.start()
        assert summarize(server, version) == expected_content(version)
        server.restart()
        assert summarize(server, version) == expected_content(version)
        write(server, "new", "value")


@pytest.mark.parametrize("version", VERSIONS)
def test_a_backup_by_a_release_restores_the_content_and_hash_that_it_reported(version, tmp_path):
    backup = unpack(version, tmp_path, "copies") / "copies" / "backup"
    with cluster_created_by(1, "restore", backup) as restored:
        assert summarize(only(restored), version) == expected_content(version)
        token = v3.log_in(only(restored), "root") if has_v3(version) else ""
        with only(restored).connect() as connection:
            headers = {"Authorization": token}
            assert connection.request("PUT", "/v2/keys/new?value=v", headers).status == 201


@pytest.mark.parametrize("version", VERSIONS)
def test_the_dumps_by_a_release_load_the_keys_of_its_directory(version, tmp_path):
    copies = unpack(version, tmp_path, "copies") / "copies"
    with Server("vard", extra_flags=[*FLAGS, "--unauthenticated-api=v2"]) as original:
        unpack(version, original.directory, "killed")
        original.start()
        for name in dump_names(version):
            with start_server("vard") as target:
                loaded = vardctl(target, "load", str(copies / name))
                assert loaded.status == 0, loaded.err
                if name.startswith("v2"):
                    assert tree(target) == tree(original)
                else:
                    assert v3_values(target) == v3_values(original, v3.log_in(original, "root"))


def v3_values(server, token=""):
    """Returns each key's value, and whether it has a lease."""
    found = v3.post_v3(server, "kv/range", token=token, **PREFIX)["kvs"]
    return {each["key"]: (each.get("value"), "lease" in each) for each in found}
