import pytest

from tests.harness.servers.dev import running
from vard_http.client import v3

pytestmark = pytest.mark.ci


def test_a_standby_follows_the_cluster(tmp_path):
    with running(tmp_path, ["--nodes=1", "--standby", "--logs=none"]) as dev:
        ((url, _),) = dev.members().values()
        with v3.Client(url) as client:
            client.put("k", "v")
        dev.wait_for(r"standby http\S+ is following, .* verified at revision \d+$")
        dev.send("kill all")
        dev.wait_for(r"standby .* cannot follow")
        assert dev.end() == 0
