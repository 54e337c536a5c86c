"""The rule of `move` on real servers, to a gateway and back: TTLs, restarts and queues."""

import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import write
from tests.harness.paths import ROOT
from tests.harness.servers.gateway import PREFIX, running_gateways
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import import_keys
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import Client, KeyNotFound

pytestmark = pytest.mark.etcd


@dataclass
class Migration:
    """Has a v2 client for each side, and runs `move` with its output in a file."""

    source: Client
    target: Client
    arguments: list[str]
    log: Path

    @contextmanager
    def moving(self, *options: str, status: int = 0) -> Iterator[None]:
        command = [sys.executable, "-m", "vard_http", "move", *self.arguments, *options]
        with self.log.open("w") as log, subprocess.Popen(command, cwd=ROOT, stderr=log) as process:
            try:
                self.wait_for_index(0)
                yield
                process.send_signal(signal.SIGINT)
                assert process.wait(TIMEOUT_SECONDS) == status, self.log.read_text()
            finally:
                process.kill()

    def wait_for_index(self, index: int) -> None:
        def is_reached() -> bool:
            shown = re.findall(r"up to index (\d+);", self.log.read_text())
            return bool(shown) and int(shown[-1]) >= index

        wait_until(is_reached, "move shows the index")

    def catch_up(self) -> None:
        """Does steps 2 and 3 of the guide."""
        self.wait_for_index(self.source.set("/moving", "now").node.modified_index)


@pytest.fixture(params=[pytest.param("forth", marks=pytest.mark.ci), "back"])
def migration(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Migration]:
    with (
        start_server("etcd") as old,
        running_gateways("etcd") as (upstream, (gateway,)),
        closing(Client(old.endpoint.client_url, timeout=TIMEOUT_SECONDS)) as v2,
        closing(Client(gateway.endpoint.client_url, timeout=TIMEOUT_SECONDS)) as v2_on_v3,
    ):
        old_url, new_url = old.endpoint.client_url, upstream.endpoint.client_url
        if request.param == "forth":
            arguments = [f"--from={old_url}", f"--to={new_url}", f"--prefix={PREFIX}"]
            yield Migration(v2, v2_on_v3, arguments, tmp_path / "log")
        else:
            arguments = [f"--from={new_url}", f"--to={old_url}", f"--from-prefix={PREFIX}"]
            yield Migration(v2_on_v3, v2, arguments, tmp_path / "log")


def exists(client: Client, key: str) -> bool:
    try:
        client.get(key, quorum=True)
    except KeyNotFound:
        return False
    return True


def queue(client: Client) -> list[str | None]:
    return [node.value for node in client.get("/queue", sorted=True, quorum=True).node.nodes]


def fill_queue(client: Client) -> None:
    """Creates a queue whose names are above the index of a new server."""
    for _ in range(50):
        client.set("/busy", "")
    for value in ("first", "second"):
        client.create_in_order("/queue", value)


def test_a_directory_that_a_moved_client_renews_outlives_the_old_one(migration: Migration) -> None:
    source, target = migration.source, migration.target
    with migration.moving():
        source.make_directory("/session", ttl=5)
        source.set("/session/key", "1")
        migration.catch_up()
        target.make_directory("/session", ttl=600, prev_exist=True)
        wait_until(lambda: not exists(source, "/session"), "the old directory expires")
        migration.catch_up()
    assert target.get("/session/key", quorum=True).node.value == "1"


def test_copies_last_exactly_as_long_as_their_originals_are_refreshed(migration: Migration) -> None:
    source, target = migration.source, migration.target
    with migration.moving():
        source.make_directory("/session", ttl=4)
        source.set("/session/key", "1")
        source.set("/lock", "1", ttl=5)
        source.set("/abandoned", "1", ttl=7)
        migration.catch_up()

        def outlasted() -> bool:
            for key, ttl in (("/session", 4), ("/lock", 5)):
                if (source.get(key).node.ttl or 0) <= 2:
                    source.refresh(key, ttl=ttl)
            assert exists(target, "/session/key")
            assert target.get("/lock", quorum=True).node.value == "1"
            return not exists(source, "/abandoned")

        wait_until(outlasted, "the first TTLs are over")
        migration.catch_up()
        source.refresh("/lock", ttl=20)
    assert not exists(target, "/abandoned")
    lock = target.get("/lock", quorum=True).node
    assert lock.value == "1"
    assert lock.ttl in range(1, 22)


def test_a_second_run_names_what_has_changed_since_the_first(migration: Migration) -> None:
    source, target = migration.source, migration.target
    for key in ("/changed", "/deleted", "/same"):
        source.set(key, "1")
    with migration.moving():
        pass
    source.set("/changed", "2")
    source.delete("/deleted")
    with migration.moving(status=1):
        pass
    error = migration.log.read_text().splitlines()[-1]
    assert "at the start, and left unchanged: /changed." in error
    assert "perhaps deleted in the source: /deleted." in error
    assert "--overwrite" in error
    with migration.moving("--overwrite"):
        target.delete("/deleted")
    assert target.get("/changed", quorum=True).node.value == "2"


def test_a_key_that_is_written_on_both_sides_is_named(migration: Migration) -> None:
    migration.source.set("/shared", "1")
    with migration.moving(status=1):
        migration.target.set("/shared", "moved")
        migration.source.set("/shared", "not moved")
        migration.catch_up()
        assert "Written on both sides, and left unchanged in the target: /shared" in (
            migration.log.read_text()
        )
    assert migration.target.get("/shared", quorum=True).node.value == "moved"


def test_a_moved_queue_keeps_its_order(migration: Migration) -> None:
    fill_queue(migration.source)
    with migration.moving():
        migration.source.create_in_order("/queue", "third")
        migration.catch_up()
        migration.target.create_in_order("/queue", "last")
    assert queue(migration.target) == ["first", "second", "third", "last"]


@pytest.mark.parametrize("kind", ["vard", "etcd"])
def test_an_imported_queue_keeps_its_order(kind) -> None:
    with (
        start_server("etcd") as old,
        start_server(kind) as new,
        closing(Client(old.endpoint.client_url, timeout=TIMEOUT_SECONDS)) as source,
        closing(Client(new.endpoint.client_url, timeout=TIMEOUT_SECONDS)) as target,
    ):
        fill_queue(source)
        import_keys(old, new)
        target.create_in_order("/queue", "last")
        assert queue(target) == ["first", "second", "last"]


def test_an_import_copies_the_v3_keys_before_it_fails_for_v2_keys() -> None:
    with start_server("etcd") as old, start_server("etcd") as new:
        write(old, f"queue/{10**7:020d}", "too far ahead")
        write(old, "differs", "old")
        write(new, "differs", "new")
        v3.put(old, "key", "1")
        error = import_keys(old, new, status=1).splitlines()[-1]
        assert "left unchanged: /differs;" in error
        assert "copied to /queue:" in error
        assert v3.get(new, "key") == "1"


def test_a_gateway_names_keys_after_a_copied_one_however_high_that_is() -> None:
    with (
        running_gateways("etcd", 2) as (_, gateways),
        closing(Client(gateways[0].endpoint.client_url, timeout=TIMEOUT_SECONDS)) as one,
        closing(Client(gateways[1].endpoint.client_url, timeout=TIMEOUT_SECONDS)) as other,
    ):
        one.set(f"/queue/{10**9:020d}", "copied")
        one.set(f"/times/{10**20 - 1}", "not an index")
        assert other.create_in_order("/queue", "new").node.key == f"/queue/{10**9 + 1:020d}"


@pytest.mark.parametrize(
    ("restored", "later_writes"),
    [pytest.param("new", 50, marks=pytest.mark.ci), ("new", 0), ("old", 0)],
)
@pytest.mark.parametrize("is_back", [False, True], ids=["forth", "back"])
def test_a_restore_during_a_move_is_named(restored, later_writes, is_back, tmp_path):
    with start_server("etcd") as old, start_server("etcd", ["--enable-v2=false"]) as new:
        server = new if restored == "new" else old
        data = server.directory / "data"
        server.terminate()
        shutil.copytree(data, tmp_path / "backup")
        server.start()
        for number in range(10):
            if is_back:
                v3.put(new, f"{PREFIX}/{number}", "1")
            else:
                write(old, str(number), "1")
        old_url, new_url = old.endpoint.client_url, new.endpoint.client_url
        arguments = [f"--from={old_url}", f"--to={new_url}", f"--prefix={PREFIX}"]
        if is_back:
            arguments = [f"--from={new_url}", f"--to={old_url}", f"--from-prefix={PREFIX}"]
        migration = Migration(None, None, arguments, tmp_path / "log")
        with migration.moving(status=1):
            server.kill()
            shutil.rmtree(data)
            shutil.copytree(tmp_path / "backup", data)
            server.start()
            for _ in range(later_writes):
                v3.put(new, "elsewhere", "")
        assert "restored from a backup" in migration.log.read_text()
