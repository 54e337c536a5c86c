"""`vard-http move`, and what following makes of writes that time out and of lost events."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import closing
from typing import Any, TypeVar

import pytest

from tests.cluster.client import value_of, wait_until, write
from tests.cluster.transfers import run, spawn, tree
from tests.harness import v3
from tests.harness.processes import Server, start_server
from tests.harness.timeouts import PATIENCE
from vard_http.backup import TransferError
from vard_http.backup.copy_v2 import V2Copier
from vard_http.backup.follow import ChangedPaths
from vard_http.client import Client, OutcomeUnknown
from vard_http.client.requests import Call

pytestmark = pytest.mark.etcd

T = TypeVar("T")


@pytest.fixture(scope="module")
def old() -> Iterator[Server]:
    with start_server("etcd") as server:
        yield server


def move(source: Server, target: Server, *options: str) -> None:
    """Until all is there, then Ctrl-C."""
    urls = ("--from", source.endpoint.client_url, "--to", target.endpoint.client_url)
    with spawn("move", *urls, *options) as moving:
        try:
            assert moving.stderr is not None
            assert any("all is there" in line for line in moving.stderr)
            moving.send_signal(signal.SIGINT)
            assert "Traceback" not in moving.stderr.read()
            assert moving.wait() == 0
        finally:
            moving.kill()


def test_all_kinds_of_nodes_move_into_an_etcd_with_users_and_back(old: Server) -> None:
    write(old, "empty", "", dir="true")
    write(old, "mortal", "", dir="true", ttl=6000)
    write(old, "lock", "1", ttl=6000)
    for key in ("mortal/in", "_hidden", "a/b"):
        write(old, key, "1")
    for key in ("too-large", "for-one-transaction"):
        write(old, key, "x" * 900_000)
    with start_server("etcd") as new:
        v3.protect(new)
        urls = ("--from", old.endpoint.client_url, "--to", new.endpoint.client_url)
        assert "authentication failed" in run(
            "move", *urls, "--prefix=/p", "--to-user=root:x", status=1
        )
        move(old, new, "--prefix=/p", "--to-user=root:root", "--hidden=/_hidden")
        assert v3.get(new, "/p/a/b", token=v3.log_in(new, "root")) == "1"
        move(new, new, "--from-prefix=/p", "--from-user=root:root", "--hidden=/_hidden")
        assert tree(new) == tree(old)
        assert value_of(new, "_hidden") == "1"


@pytest.mark.parametrize("prefixes", [(), ("--prefix=/a", "--from-prefix=/b")])
def test_one_side_has_a_prefix(prefixes: tuple[str, ...]) -> None:
    assert "give --prefix" in run("move", "--from=u", "--to=u", *prefixes, status=2)


class TimingOut(Client):
    """Its next write times out if `arrives` is not None."""

    arrives: bool | None = None

    def call(self, call: Call[T]) -> T:
        if self.arrives is None or call.request.method == "GET":
            return super().call(call)
        if self.arrives:
            super().call(call)
        self.arrives = None
        raise OutcomeUnknown({})


def test_a_key_is_still_followed_after_a_change_of_it_has_timed_out(old: Server) -> None:
    with start_server("etcd") as new:
        target = TimingOut(new.endpoint.client_url, timeout=PATIENCE)
        source = Client(old.endpoint.client_url, timeout=PATIENCE)
        copying = V2Copier(source, target, (), lambda *_: None)
        write(old, "k", "first")
        copying.copy_paths({b"/"})
        for target.arrives, last in ((True, "second"), (False, "third")):
            write(old, "k", "times out")
            with pytest.raises(TransferError):
                copying.copy_paths({b"/k"})
            write(old, "k", last)
            copying.copy_paths({b"/k"})
            assert value_of(new, "k") == last


def test_after_lost_events_all_has_changed_and_following_goes_on(old: Server) -> None:
    class Late(Client):
        """Its first watch of the root begins at what the server has forgotten."""

        is_late = True

        def watch(self, key: str, **options: Any) -> Any:
            if key == "/" and self.is_late:
                self.is_late, options["after_index"] = False, 0
            return super().watch(key, **options)

    with old.connect() as connection:
        for _ in range(1001):
            connection.request("PUT", "/v2/keys/often")
    with closing(ChangedPaths(Late(old.endpoint.client_url, timeout=PATIENCE), ())) as changes:
        assert changes.take(0) == {b"/"}
        wait_until(lambda: changes.take(0) == {b"/"}, "noticing the gap")
        index = write(old, "after", "1")
        assert (changes.take(PATIENCE), changes.index) == ({b"/after"}, index)
