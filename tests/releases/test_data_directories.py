"""Opens the data directory that each release wrote."""

import json
import re

import pytest

from tests.cluster.client import write
from tests.harness.fork_server import ROOT
from tests.harness.processes import Server
from tests.releases import ARCHIVES, VERSIONS, unpack
from tests.releases.content import FLAGS, summarize
from vard_http import __version__

pytestmark = pytest.mark.smoke

NOT_ARCHIVED = {"0.3.0", "0.4.0"}


def test_every_earlier_release_is_archived():
    listed = re.findall(r"(?m)^## \[([\d.]+)\]", (ROOT / "CHANGELOG.md").read_text())
    assert set(listed) - {*VERSIONS, __version__} == NOT_ARCHIVED


@pytest.mark.parametrize("version", VERSIONS)
def test_a_directory_has_the_content_and_hash_that_its_release_reported(version):
    expected = json.loads((ARCHIVES / version / "expected.json").read_text())["content"]
    with Server("vard", extra_flags=FLAGS) as server:
        unpack(version, server.directory, "data")
        server.start()
        assert summarize(server, version) == expected
        server.restart()
        assert summarize(server, version) == expected
        write(server, "new", "value")
