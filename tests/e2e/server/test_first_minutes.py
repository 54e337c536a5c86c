"""What a new user reads in a member's log, and the manual's advice after a leak."""

import json
import re
from urllib.request import urlopen

import pytest

from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.clients.wire import Incoming, request_bytes
from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import wait_for_log
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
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


@pytest.mark.ci
def test_a_restart_ends_the_watch_of_a_removed_user():
    key = to_base64("k")
    with start_server("vard", ["--bcrypt-cost=4"]) as server:
        for name in ("root", "leaked"):
            post_v3(server, "auth/user/add", name=name, password="secret")
            post_v3(server, "auth/user/grant", user=name, role="root")
        post_v3(server, "auth/enable")

        def log_in(name):
            return post_v3(server, "auth/authenticate", name=name, password="secret")["token"]

        root, leaked = log_in("root"), log_in("leaked")
        body = json.dumps({"create_request": {"key": key}}).encode()
        request = request_bytes("POST", "/v3/watch", {"Authorization": leaked}, body)
        with server.connect() as connection:
            connection.send(request)
            watch = Incoming(connection, "POST")
            watch.wait_head()
            assert "error" not in post_v3(server, "auth/user/delete", token=root, name="leaked")
            post_v3(server, "kv/put", token=root, key=key)
            wait_until(lambda: watch.pump(0.1) is not None and b"events" in watch.body)
        server.terminate()
        server.spawn()
        wait_for_log(server, "ready to serve client requests", 2)
        with server.connect() as connection:
            connection.send(request)
            watch = Incoming(connection, "POST")
            wait_until(lambda: watch.pump(0.1) is not None and watch.body)
            assert b"invalid auth token" in watch.body
