"""vardctl works with what other releases have written, and the release before reads its dumps."""

import subprocess

import pytest

from loadtest.releases import extract
from tests.harness.clients.vardctl import previous_vardctl, run
from tests.harness.paths import DATA
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import v3


@pytest.mark.parametrize("file_format", ["json", "yaml"])
def test_the_release_before_and_this_one_load_each_others_dumps(file_format):
    def run_previous(*arguments, stdin=b""):
        command = [*previous_vardctl(server), *arguments]
        return subprocess.check_output(command, input=stdin, timeout=TIMEOUT_SECONDS)

    with (
        start_server("vard") as server,
        v3.Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client,
    ):
        client.put("a/k", "text\n\n", lease=client.grant(600))
        dump = ("dump", "--v3", "-f", file_format)
        run_previous("load", "--to", "b", stdin=run(server, *dump, "a").out.encode())
        assert run(server, "load", "--to", "c", stdin=run_previous(*dump, "b")).status == 0
        original, copy = client.get("a/k"), client.get("c/k")
        assert (copy.value, copy.lease) == (original.value, original.lease)


def test_deleted_keys_that_0_9_has_dropped_from_the_history_are_reported_missing():
    """In this directory, 0.13.0 has deleted the keys of revision 16, and 0.9.0 has dropped them.

    0.9 does not update the record of which directories lack deletions.
    """
    with Server("vard", extra_flags=["--history-bytes=20000"]) as server:
        extract(DATA / "dropped-deletions-0.9.0.tar.xz", server.directory)
        server.start()
        result = run(server, "undo", "--v3", "--yes", "/app/@16")
        assert (result.status, "does not go back" in result.err) == (4, True)
