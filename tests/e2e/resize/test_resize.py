"""The flags and the command that the Helm chart uses, on real members without Kubernetes."""

import shutil
import subprocess
import sys
from contextlib import closing, suppress

import pytest

from tests.harness.clients.v2 import CONNECTION_ERRORS
from tests.harness.clients.v3 import get, log_in, post_v3, put
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.servers.resizing import FLAGS, command, resize, start_alone
from tests.harness.waiting import wait_until
from vard_http._storage import Identity, open_storage


def voters(server):
    members = post_v3(server, "cluster/member/list")["members"]
    return {member["ID"] for member in members if not member.get("isLearner")}


def await_value(server, value):
    def has_value():
        with suppress(AssertionError, *CONNECTION_ERRORS):
            return get(server, "key") == value

    wait_until(has_value, f"{server.endpoint.name} serves")


@pytest.mark.ci
def test_a_restored_cluster_grows_shrinks_and_grows_on_old_data(tmp_path):
    with start_server("vard") as source:
        put(source, "key", "saved")
        command("backup", tmp_path / "a backup", "--endpoint", source.endpoint.client_url)
    with closing(
        Cluster("vard", 3, [*FLAGS, rf"--initial-restore={tmp_path}/a\ backup"])
    ) as cluster:
        first, second, third = servers = cluster.servers
        for server in servers:
            server.spawn()
        for server in servers:
            await_value(server, "saved")
        members = voters(third)
        assert len(members) == 3

        third.kill()
        refusal = resize([third], [first, second], "--wait=0")
        assert refusal.returncode == 1
        assert "cannot shrink safely" in refusal.stderr
        assert voters(first) == members

        assert resize([second], [first, third]).returncode == 0
        assert first.wait_end() == 0
        put(second, "key", "later")
        second.kill()  # The exclusion must outlast a restart.
        second.spawn()
        shutil.rmtree(first.directory / "data")
        first.spawn()
        third.spawn()
        wait_until(lambda: "has excluded this URL" in first.log(), "it is refused")
        wait_until(
            lambda: "has not added this member" in third.log().partition("was removed")[2],
            "it waits",
        )
        assert (third.directory / "data/vard.db").exists()
        assert len(voters(second)) == 1

        assert resize(servers, []).returncode == 0
        for server in servers:
            await_value(server, "later")
        assert len(voters(third)) == 3
        assert (third.directory / "data/set-aside/vard.db").exists()

        members = voters(third)
        third.terminate()
        third.extra_flags += ("--force-new-cluster",)
        third.spawn()
        await_value(third, "later")
        assert voters(third) == members


def test_kept_volumes_of_another_installation_neither_serve_nor_block_growth():
    with closing(Cluster("vard", 3, FLAGS)) as cluster:
        first, second, third = cluster.servers
        cluster.start()
        put(first, "key", "old")
        for server in cluster.servers:
            await_value(server, "old")
        for server in cluster.servers:
            server.kill()
        shutil.rmtree(first.directory / "data")
        start_alone(first)
        put(first, "key", "new")

        second.spawn()
        third.spawn()
        for server in (second, third):
            assert server.wait_end() == 1
            assert "cannot be merged" in server.log()
        shutil.rmtree(third.directory / "data")
        third.spawn()
        await_value(third, "new")


def test_a_learner_that_was_removed_before_its_first_entry_joins_again():
    with closing(Cluster("vard", 2, FLAGS)) as cluster:
        first, second = cluster.servers
        start_alone(first)
        put(first, "key", "value")
        urls = [second.endpoint.peer_url]
        added = post_v3(first, "cluster/member/add", peerURLs=urls, isLearner=True)
        identity = Identity(int(added["header"]["cluster_id"]), int(added["member"]["ID"]), "n2")
        open_storage(second.directory / "data", identity).close()
        post_v3(first, "cluster/member/remove", ID=added["member"]["ID"])
        second.spawn()
        await_value(second, "value")


@pytest.mark.etcd
def test_a_takeover_from_a_source_without_auth_enables_it(tmp_path):
    (tmp_path / "password").write_text("root")
    flags = ["--enable-v2=false", f"--initial-root-password-file={tmp_path}/password"]
    with start_server("etcd") as source, Server("vard", extra_flags=flags) as server:
        put(source, "key", "value")
        server.extra_flags += (f"--standby-of={source.endpoint.client_url}",)
        server.spawn()
        access = (f"--endpoints={server.endpoint.client_url}", "--user=root:root")
        standby = (sys.executable, "-m", "vard_http._vardctl", *access, "standby")
        wait_until(lambda: subprocess.run([*standby, "status"]).returncode == 0, "it is verified")
        stop = f"--stop-source=kill -9 {source.pid}"
        subprocess.run(
            [*standby, "takeover", "--yes", "--discard-v2", "--source-isolated", stop], check=True
        )

        def is_closed():
            return "user name is empty" in str(post_v3(server, "kv/range", key="YQ=="))

        wait_until(is_closed, "auth is on")
        assert get(server, "key", token=log_in(server, "root")) == "value"


def test_a_failed_restore_starts_no_empty_cluster(tmp_path):
    with Server("vard", extra_flags=[*FLAGS, f"--initial-restore={tmp_path}"]) as server:
        server.spawn()
        assert server.wait_end() == 1
        assert "--initial-restore has failed" in server.log()
        assert not (server.directory / "data/vard.db").exists()


@pytest.mark.parametrize("has_root", [False, True])
def test_auth_is_on_for_the_first_client_and_root_keeps_its_password(tmp_path, has_root):
    (tmp_path / "password").write_text("other" if has_root else "root\n")
    with Server("vard") as server:
        if has_root:
            server.start()
            post_v3(server, "auth/user/add", name="root", password="root")
            server.kill()
        server.extra_flags = (
            "--enable-v2=false",
            f"--initial-root-password-file={tmp_path}/password",
        )
        server.spawn()
        responses = []

        def responds():
            with suppress(*CONNECTION_ERRORS):
                responses.append(post_v3(server, "kv/put", key="YQ=="))
            return bool(responses)

        wait_until(responds, "it serves")
        assert responses[0]["error"] == "etcdserver: user name is empty"
        assert put(server, "key", "value", token=log_in(server, "root")) == 2


def test_a_member_whose_url_is_mistyped_is_not_reported_as_removed():
    with closing(Cluster("vard", 2, [*FLAGS, "--election-timeout=3000"])) as cluster:
        cluster.start()
        first, second = cluster.servers
        url = second.endpoint.peer_url
        alias = url.replace("127.0.0.1", "localhost")
        refusal = resize([first], [], f"--remove={alias}", "--wait=0")
        assert refusal.returncode == 1
        assert f"is listed as {url}" in refusal.stderr
        with closing(Server("vard")) as never_started:
            refusal = resize([first], [never_started], "--wait=0")
            assert refusal.returncode == 1
            assert resize([never_started], [], "--wait=0", "--trust-urls").returncode == 0
        assert resize([first], [second]).returncode == 0
        assert len(voters(first)) == 1
