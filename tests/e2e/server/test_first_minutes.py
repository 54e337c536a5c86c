"""What a new user reads in a member's log, and the manual's advice after a leak."""

import re
from urllib.request import urlopen

import pytest

from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import wait_for_log
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http import __version__


@pytest.mark.smoke
def test_the_log_begins_with_what_a_person_needs():
    with start_server("vard") as server:
        wait_for_log(server, "the web UI is at")
        log = server.log()
        first = log.splitlines()[0]
        assert f"vard-http {__version__} is starting" in first
        assert f"data_dir={server.directory / 'data'}" in first
        assert "incarnation" not in log
        assert "ready to serve client requests" in log
        (url,) = re.findall(r"the web UI is at (\S+)", log)
        with urlopen(url, timeout=TIMEOUT_SECONDS) as page:
            assert page.headers.get_content_type() == "text/html"
