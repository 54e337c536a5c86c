"""`vard-http move`, and how it handles timed-out writes and missed events."""

import signal
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, write
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.transfers import run, spawn, tree
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._backup import TransferError
from vard_http._migration.copy_v2 import V2Copier
from vard_http._migration.follow import ChangedPaths
from vard_http.client import Client, OutcomeUnknown
from vard_http.client.requests import Call

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def old() -> Iterator[Server]:
    with start_server("etcd") as server:
        yield server


def move(source: Server, target: Server, *options: str) -> None:
    """Runs `vard-http move` until it has caught up, and then interrupts it."""
    urls = ("--from", source.endpoint.client_url, "--to", target.endpoint.client_url)
    with spawn("move", *urls, *options) as process:
        try:
            assert process.stderr is not None
            assert any("in sync up to" in line for line in process.stderr)
            process.send_signal(signal.SIGINT)
            assert "Traceback" not in process.stderr.read()
            assert process.wait() == 0
        finally:
            process.kill()


@pytest.mark.ci
def test_all_kinds_of_nodes_move_into_an_etcd_with_users_and_back(old: Server) -> None:
    write(old, "empty", "", dir="true")
    write(old, "expiring", "", dir="true", ttl=6000)
    write(old, "lock", "1", ttl=6000)
    for key in ("expiring/in", "_hidden", "a/b"):
        write(old, key, "1")
    for key in ("too-large", "for-one-transaction"):
        write(old, key, "x" * 900_000)
    with start_server("etcd") as new:
        v3.enable_auth(new)
        urls = ("--from", old.endpoint.client_url, "--to", new.endpoint.client_url)
        assert "authentication failed" in run(
            "move", *urls, "--prefix=/p", "--to-user=root:x", status=1
        )
        move(old, new, "--prefix=/p", "--to-user=root:root")
        assert v3.get(new, "/p/a/b", token=v3.log_in(new, "root")) == "1"
        back = ("--from-prefix=/p", "--from-user=root:root")
        assert "--leave-out auth" in run("move", f"--from={urls[3]}", *urls[2:], *back, status=1)
        move(new, new, *back, "--leave-out=auth")
        assert tree(new) == tree(old)
        assert value_of(new, "_hidden") == "1"


def test_without_a_prefix_both_sides_serve_v2() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        write(etcd, "_hidden", "1")
        move(etcd, vard)
        assert value_of(vard, "_hidden") == "1"


def test_only_one_side_may_have_a_prefix() -> None:
    prefixes = ("--prefix=/a", "--from-prefix=/b")
    assert "give --prefix" in run("move", "--from=u", "--to=u", *prefixes, status=2)


class TimeoutClient(Client):
    """Makes its next write time out, unless `arrives` is None.

    `arrives` decides whether the server still applies that write.
    """

    arrives: bool | None = None

    async def _call[T](self, call: Call[T]) -> T:
        if self.arrives is None or call.request.method == "GET":
            return await super()._call(call)
        if self.arrives:
            await super()._call(call)
        self.arrives = None
        raise OutcomeUnknown({})


def test_a_key_is_still_copied_after_a_write_to_it_timed_out(old: Server) -> None:
    with start_server("etcd") as new:
        target = TimeoutClient(new.endpoint.client_url, timeout=TIMEOUT_SECONDS)
        source = Client(old.endpoint.client_url, timeout=TIMEOUT_SECONDS)
        copier = V2Copier(source, target, (), lambda *_: None)
        write(old, "k", "first")
        copier.copy_paths({b"/"})
        for arrives, last in ((True, "second"), (False, "third")):
            target.arrives = arrives
            write(old, "k", "times out")
            with pytest.raises(TransferError):
                copier.copy_paths({b"/k"})
            write(old, "k", last)
            copier.copy_paths({b"/k"})
            assert value_of(new, "k") == last


def test_missed_events_mark_the_whole_tree_as_changed_and_watching_resumes(old: Server) -> None:
    class LaggingClient(Client):
        """Starts its first watch of the root at an index that the server no longer has."""

        is_late = True

        def watch(self, key: str, **options: Any) -> Any:
            if key == "/" and self.is_late:
                self.is_late = False
                options["after_index"] = 0
            return super().watch(key, **options)

    with old.connect() as connection:
        for _ in range(1001):
            connection.request("PUT", "/v2/keys/often")
    with closing(
        ChangedPaths(LaggingClient(old.endpoint.client_url, timeout=TIMEOUT_SECONDS), ())
    ) as changes:
        assert changes.take(0) == {b"/"}
        wait_until(lambda: changes.take(0) == {b"/"}, "the gap is detected")
        index = write(old, "after", "1")
        assert (changes.take(TIMEOUT_SECONDS), changes.index) == ({b"/after"}, index)
