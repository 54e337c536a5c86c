"""Runs the commands in docs/guides/migration.md, with only addresses and paths replaced."""

import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.migration.guide import guide_commands
from tests.harness.clients.v2 import get as get_v2
from tests.harness.clients.v2 import value_of, write
from tests.harness.clients.v3 import add_users, get, post_v3, put, to_base64
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.transfers import (
    cluster_created_by,
    data_dirs,
    enable_auth,
    import_keys,
    only,
    run,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd


def run_command(command: str, substitutions: dict[str, str]) -> None:
    """Applies the substitutions to a command, runs it, and asserts that it succeeds."""
    for name, replacement in substitutions.items():
        command = command.replace(name, replacement)
    variables, program, arguments = re.fullmatch(r"(\S+=\S+ )?(\S+) (.*)", command).groups()
    if program == "vard-http":
        run(*shlex.split(arguments))
    elif program == "vardctl":
        vardctl = [sys.executable, "-m", "vard_http._vardctl", *shlex.split(arguments)]
        subprocess.run(vardctl, check=True)
    else:
        environment = {**os.environ, **dict([variables.strip().split("=")])}
        environment["ETCDCTL_DIAL_TIMEOUT"] = f"{TIMEOUT_SECONDS}s"
        subprocess.run([program, *shlex.split(arguments)], env=environment, check=True)


class GuideServer(Server):
    """A GuideServer is started with `line`, which is a command from the guide."""

    line = ""

    def command(self) -> list[str]:
        return [*super().command()[:3], *shlex.split(self.line)[1:]]


def for_member(number: int, command: str, members: list[Endpoint], folder: Path) -> str:
    """Adapts a command that the guide gives for the first of three members to member `number`."""
    command = re.sub(r"(--(?:name|into|data-dir) )n1\b", rf"\1n{number}", command)
    command = re.sub(r"(urls http://10\.0\.0\.)1", rf"\g<1>{number}", command)
    for position, member in enumerate(members, 1):
        command = command.replace(f"http://10.0.0.{position}:2380", member.peer_url)
        command = command.replace(f"http://10.0.0.{position}:2379", member.client_url)
    return command.replace(f"n{number}.vard", f"{folder}/n{number}.vard")


def fill(server: Server) -> None:
    """Creates v2 keys, a hidden key, a v3 key with a lease, and v3 users."""
    write(server, "app/port", "1", ttl=6000)
    write(server, "_myapp/lock", "2")
    post_v3(server, "lease/grant", ID="7", TTL="6000")
    put(server, "port", "3", lease="7")
    add_users(server)


def assert_migrated(server: Server) -> None:
    """Asserts that the server has the keys and the lease that `fill` created."""
    assert value_of(server, "app/port") == "1"
    assert value_of(server, "_myapp/lock") == "2"
    assert get(server, "port") == "3"
    assert post_v3(server, "kv/lease/timetolive", ID="7", keys=True)["keys"] == [to_base64("port")]


@pytest.mark.ci
def test_a_stopped_etcd_with_v2_and_v3_data_migrates_to_vard_and_back(tmp_path: Path) -> None:
    convert, start, *_ = guide_commands("The offline import")
    save, restore, copy, *_ = guide_commands("Back to etcd")
    with ExitStack() as stack:
        old = stack.enter_context(running_cluster("etcd", 3, [STABLE_LEADER]))
        fill(old.servers[0])
        for server in old.servers:
            server.terminate()

        members = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        new = [GuideServer("vard", member, members=3) for member in members]
        for server in new:
            stack.enter_context(server)
        etcd_data_dir = {
            f"old{number}.etcd": str(server.directory / "data")
            for number, server in enumerate(old.servers, 1)
        }
        for number, server in enumerate(new, 1):
            run_command(for_member(number, convert, members, tmp_path), etcd_data_dir)
            server.line = for_member(number, start, members, tmp_path)
            server.spawn()
        for server in new:
            server.wait_ready()
            assert_migrated(server)
        assert post_v3(new[0], "auth/user/get", name="u")["roles"] == ["r"]

        back = stack.enter_context(Server("etcd"))
        substitutions = {
            "vard.db": str(tmp_path / "vard.db"),
            "/var/lib/etcd/back": str(back.directory / "data"),
            "http://vard:2379": new[0].endpoint.client_url,
            "http://etcd:2379": back.endpoint.client_url,
        }
        run_command(save, substitutions)
        run_command(restore, substitutions)
        back.start()
        run_command(copy, substitutions)
        assert_migrated(back)
        assert post_v3(back, "auth/user/get", name="u")["roles"] == ["r"]


@pytest.mark.ci
def test_a_running_etcd_with_v2_and_v3_data_migrates_to_vard_and_back() -> None:
    forth, back = (
        next(line for line in guide_commands(heading) if line.startswith("vard-http import --from"))
        for heading in ("With etcd running", "Back to etcd")
    )
    with start_server("etcd") as old, start_server("vard") as vard, start_server("etcd") as fresh:
        fill(old)
        for command, etcd in ((forth, old), (f"{back} --from-user root:root", fresh)):
            urls = {"http://etcd:2379": etcd, "http://vard:2379": vard}
            run_command(
                command, {name: server.endpoint.client_url for name, server in urls.items()}
            )
        assert_migrated(vard)
        assert_migrated(fresh)


def test_an_import_needs_enough_directories_to_have_every_write(tmp_path: Path) -> None:
    with running_cluster("etcd", 3, [STABLE_LEADER]) as old:
        leader, lagging = old.leader(), old.followers()[0]
        put(leader, "early", "1")
        wait_until(lambda: get(lagging, "early", serializable=True), "the follower has a key")
        lagging.terminate()
        put(leader, "late", "2")
        for server in old.servers:
            server.kill()
        into = ("--into", tmp_path / "new")
        for servers in ([lagging], [lagging, lagging], [leader]):
            refusal = run("import", *data_dirs(servers), *into, status=1)
            assert "may lack acknowledged writes" in refusal
        assert not (tmp_path / "new").exists()
        assert "warning" in run("import", *data_dirs([lagging]), *into, "--allow-loss")
        for servers in ([lagging, leader], [leader, lagging]):
            with cluster_created_by(1, "import", *data_dirs(servers)) as new:
                assert (get(only(new), "early"), get(only(new), "late")) == ("1", "2")


def test_the_directories_of_different_clusters_are_not_compared(tmp_path: Path) -> None:
    with start_server("etcd") as first, start_server("etcd") as second:
        for server in (first, second):
            server.terminate()
        both = (*data_dirs([first, second]), "--into", tmp_path / "new")
        assert "different clusters" in run("import", *both, status=1)
        assert "one --wal-dir for each" in run("import", *both, "--wal-dir=wal", status=2)


def test_v2_users_and_unused_leases_stay_in_a_running_etcd() -> None:
    with start_server("etcd") as etcd, start_server("vard") as vard:
        for key in ("_other/key", "app/_nested"):
            write(etcd, key, "1")
        post_v3(etcd, "lease/grant", ID="7", TTL="6000")
        enable_auth(etcd)
        output = import_keys(etcd, vard, "--leave-out=auth")
        assert value_of(vard, "_other/key") == value_of(vard, "app/_nested") == "1"
        assert get_v2(vard, "/v2/auth/users/ann").status == 404
        assert "leases" not in post_v3(vard, "lease/leases")
        assert "v2's users" in output


def test_a_dump_carries_hidden_keys_back_to_etcd_without_listing_them(tmp_path: Path) -> None:
    lines = [line for line in guide_commands("Back to etcd") if line.startswith("vardctl ")]
    with start_server("vard") as vard, start_server("etcd") as etcd:
        write(vard, "app/port", "1", ttl=6000)
        write(vard, "_myapp/lock", "%ff")
        substitutions = {"all.json": str(tmp_path / "all.json")}
        for name, server in (("http://vard:2379", vard), ("http://etcd:2379", etcd)):
            substitutions[name] = server.endpoint.client_url
        for line in lines:
            run_command(line, substitutions)
        assert value_of(etcd, "app/port") == "1"
        assert value_of(etcd, "_myapp/lock") == "%ff"


def test_a_cluster_is_restored_from_a_snapshot_of_a_running_etcd(tmp_path: Path) -> None:
    save = "ETCDCTL_API=3 etcdctl --endpoints http://etcd:2379 snapshot save etcd.db"
    convert, start = guide_commands("The offline import")
    restore = re.sub("import .* --into", "restore etcd.db --data-dir", convert)
    with start_server("etcd") as etcd:
        fill(etcd)
        url = etcd.endpoint.client_url
        run_command(save, {"http://etcd:2379": url, "etcd.db": str(tmp_path / "etcd.db")})
    with ExitStack() as stack:
        members = [Endpoint(f"n{number}") for number in (1, 2, 3)]
        new = [GuideServer("vard", member, members=3) for member in members]
        for server in new:
            stack.enter_context(server)
        for number, server in enumerate(new, 1):
            command = for_member(number, restore, members, tmp_path)
            run_command(command, {"etcd.db": str(tmp_path / "etcd.db")})
            server.line = for_member(number, start, members, tmp_path)
            server.spawn()
        for server in new:
            server.wait_ready()
            assert get(server, "port") == "3"


@pytest.mark.parametrize("kind", ["v2", "v3", "user"])
def test_a_repeated_import_fails_while_the_target_has_what_etcd_has_deleted(kind: str) -> None:
    def delete(server: Server) -> None:
        if kind == "v2":
            with server.connect() as connection:
                connection.request("DELETE", "/v2/keys/app/port", {})
        elif kind == "v3":
            post_v3(server, "kv/deleterange", key=to_base64("port"))
        else:
            post_v3(server, "auth/user/delete", name="u")

    with start_server("etcd") as etcd, start_server("vard") as vard:
        fill(etcd)
        import_keys(etcd, vard)
        delete(etcd)
        assert "--leave-out deletions" in import_keys(etcd, vard, "--overwrite", status=1)
        import_keys(etcd, vard, "--leave-out=deletions")
        delete(vard)
        import_keys(etcd, vard)
