import asyncio
import json
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.harness.clients.reports import send
from tests.harness.clients.v3 import post_v3, put
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import (
    CHECK_ERRORS,
    act,
    await_equal,
    await_problem,
    await_status,
    client,
    content,
    drain,
    enable_auth,
    etcdctl,
    fails,
    follow_advice,
    kill_command,
    succeeds,
    url_of,
    vardctl,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._standby import source
from vard_http._standby.differences import version_numbers
from vard_http._standby.local import LocalCopy
from vard_http._standby.messages import ACCOUNTS_CHANGED
from vard_http._statemachine.mvcc.standby import commands
from vard_http.client import ClientError
from vard_http.embed import Server

TAKEOVER = ("standby", "takeover", "--yes", "--stop-source")


@pytest.mark.smoke
def test_clients_continue_at_the_same_address():
    acknowledged = {}
    stop = threading.Event()

    def write(writer):
        while not stop.wait(0.01):
            key = f"k{len(acknowledged)}"
            with suppress(ClientError):
                acknowledged[key] = writer.put(key, "v")

    with (
        start_server("vard") as old,
        Server(standby_of=url_of(old), takeover_client_urls=url_of(old)) as standby,
        client(old) as writer,
        ThreadPoolExecutor() as pool,
    ):
        lease = writer.grant(600)
        pool.submit(write, writer)
        try:
            await_status(standby, healthy=True)
            succeeds(standby, *TAKEOVER, kill_command(old))
            count = len(acknowledged)

            def has_continued():
                assert len(acknowledged) > count + 1
                assert url_of(old) in succeeds(standby, "member", "list")

            wait_until(has_continued, stops_raising=CHECK_ERRORS)
        finally:
            stop.set()
        pool.shutdown()
        assert {kv.name: kv.revision for kv in writer.range("k")} == acknowledged
        assert writer.keep_alive(lease) == 600
        with writer.watch("k", prefix=True, revision=2) as events:
            revisions = range(2, max(acknowledged.values()) + 1)
            assert [next(events).kv.revision for _ in revisions] == list(revisions)
        standby.restart()
        await_status(old, state="promoted", healthy=True)
        for kind, state in (("NOSPACE", "promoted"), ("CORRUPT", "fenced")):
            alarm = json.dumps({"action": "ACTIVATE", "memberID": 1, "alarm": kind})
            send(standby, "POST", "/v3/maintenance/alarm", alarm)
            assert kind in await_status(standby, state=state, healthy=False)["problem"]
        assert "rejects writes" in fails(standby, *TAKEOVER, "true")


@pytest.mark.ci
@pytest.mark.parametrize("is_forced", [False, True])
def test_a_repeated_takeover_succeeds_unless_the_promotion_was_forced(is_forced):
    with start_server("vard") as old, Server(standby_of=url_of(old)) as standby:
        await_status(standby, healthy=True)
        if is_forced:
            succeeds(standby, "standby", "pause")
            put(old, "k", "lost")
            old.kill()
            succeeds(standby, "standby", "promote", "--force", "--yes")
            assert "promoted by force" in fails(standby, *TAKEOVER, "true")
        else:
            succeeds(standby, *TAKEOVER, kill_command(old))
            assert "already been promoted" in succeeds(standby, *TAKEOVER, "true")


def test_the_old_source_becomes_the_standby_and_takes_over_again():
    with start_server("vard") as old, start_server("vard", [f"--standby-of={url_of(old)}"]) as new:
        put(old, "k", "first")
        old.extra_flags = (f"--standby-of={url_of(new)}",)
        for serving, following in ((old, new), (new, old)):
            await_status(following, state="following", healthy=True)
            succeeds(following, *TAKEOVER, kill_command(serving))
            revision = put(following, "k", "next")
            serving.wait_end()
            serving.start()
            await_status(serving, state="following", revision=revision)
        assert content(old) == content(new)
        await_status(new, healthy=True)
        old.kill()
        succeeds(new, "standby", "promote", "--force", "--yes")
        put(new, "k", "after the loss of the first site")
        old.start()
        await_status(old, state="fenced")
        assert "corrupt" in post_v3(old, "kv/put", key="aw==")["error"]
        wait_until(lambda: "the old source is fenced" in new.log(), "the record of the fence")
        new.restart()
        succeeds(old, "alarm", "disarm")
        assert "keep its data" in await_problem(new, "forced promotion")["advice"]
        assert "stop this cluster" in await_problem(old, "has been replaced")["advice"]
        assert put(old, "k", "the fence is raised only once")


@pytest.mark.etcd
@pytest.mark.parametrize("is_done", [False, True])
@pytest.mark.parametrize("step", ["fencing", "drained", "promoted", "aborting", "following"])
def test_it_is_resumed_after_a_crash_around_each_step(etcd, step, is_done, monkeypatch):
    reached = threading.Event()
    propose = LocalCopy.propose

    async def hang_at_step(local, command):
        phase = "promoted" if isinstance(command, commands.Promote) else local.state.phase
        phase = command.state.phase if isinstance(command, commands.SetState) else phase
        if reached.is_set() or phase != step or phase == local.state.phase:
            return await propose(local, command)
        if is_done:
            await propose(local, command)
        local.replica.halt()
        reached.set()
        return await asyncio.Event().wait()

    monkeypatch.setattr(LocalCopy, "propose", hang_at_step)
    put(etcd, "k", "v", lease=post_v3(etcd, "lease/grant", TTL=600)["ID"])
    expected = content(etcd)
    stop = kill_command(etcd)
    with ThreadPoolExecutor() as pool, Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        action = {"fencing": "fence", "drained": "fence", "promoted": "finish"}.get(step, "abort")
        if action != "fence":
            drain(standby)
        if action == "finish":
            etcd.kill()
            stop = "false"
        pool.submit(act, standby, action)
        assert reached.wait(TIMEOUT_SECONDS)
        standby.kill()
        standby.start()
        if etcd.alive:
            assert "learner" in fails(standby, "put", "--v3", "k", "both")
        if action == "abort":
            succeeds(standby, "standby", "abort")
            put(etcd, "k", "after the abort")
            expected = content(etcd)
        if action == "finish" and not is_done:
            assert "start the source" in fails(standby, *TAKEOVER, stop)
            etcd.start()
            stop = kill_command(etcd)
        succeeds(standby, *TAKEOVER, stop)
        assert content(standby) == expected


@pytest.mark.ci
@pytest.mark.etcd
@pytest.mark.parametrize("remedy", ["start", "force"])
def test_a_standby_that_was_down_under_the_fence_is_not_promoted(etcd, remedy):
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        standby.kill()
        etcdctl(etcd, "alarm", "disarm")
        latest = max(put(etcd, f"k{number}", "v") for number in range(50))
        etcd.kill()
        standby.start()
        advice = await_problem(standby, "has not watched")["advice"]
        for options in ([], ["--source-isolated"]):
            assert "has not watched" in fails(standby, *TAKEOVER, "true", *options)
        if remedy == "start":
            etcd.start()
            await_status(standby, healthy=True, revision=latest)
            succeeds(standby, *TAKEOVER, kill_command(etcd))
        else:
            follow_advice(standby, advice, "--yes")
        with client(standby) as writer:
            assert writer.put("k", "v") > latest


@pytest.mark.etcd
@pytest.mark.parametrize("kind", ["etcd", "vard"])
@pytest.mark.parametrize("name", ["KILL", "TERM"])
def test_the_watch_outlasts_a_slow_stop_that_begins_with_the_leader(kind, name):
    """The source has no leader at first, and then no quorum."""
    with (
        running_cluster(kind, 3, ["--election-timeout=3000", "--enable-v2=false"]) as old,
        Server(standby_of=[url_of(each) for each in old.servers]) as standby,
    ):
        await_status(standby, healthy=True)
        members = sorted(old.servers, key=lambda each: not is_leader(each))
        stop = "; sleep 2; ".join(f"kill -{name} {each.pid}" for each in members)
        assert "promoted" in succeeds(standby, *TAKEOVER, stop)


def is_leader(server):
    status = post_v3(server, "maintenance/status")
    return status["leader"] == status["header"]["member_id"]


@pytest.mark.etcd
def test_nothing_is_promoted_while_the_source_may_serve(etcd, monkeypatch):
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert "exit status 1" in fails(standby, *TAKEOVER, "false")
        put(etcd, "k", "1")
        assert "still serves" in fails(standby, *TAKEOVER, "true", "--wait=2", "--source-isolated")
        put(etcd, "k", "2")

        drain(standby)
        etcd.pause()
        with monkeypatch.context() as patch:
            patch.setattr(source, "TIMEOUT_SECONDS", 0.2)
            assert b"may still serve" in act(standby, "finish")[1]
        standby.kill()
        etcd.resume()
        succeeds(etcd, "alarm", "disarm")
        put(etcd, "k", "3")
        standby.start()
        assert "fence was removed" in await_status(standby, state="following")["abort_reason"]
        await_equal(etcd, standby)


@pytest.mark.ci
@pytest.mark.etcd
@pytest.mark.usefixtures("as_etcd_3_6")
def test_a_change_of_the_standbys_own_password_under_the_fence_aborts_it(etcd):
    enable_auth(etcd)
    with Server(standby_of=url_of(etcd), standby_user="root:secret") as standby:
        drain(standby)
        login = [f"--endpoints={url_of(etcd)}", "--user=root:secret"]
        change = ["etcdctl", *login, "user", "passwd", "root", "--interactive=false"]
        subprocess.run(change, input=b"new\n", check=True, timeout=TIMEOUT_SECONDS)

        def is_aborted():
            # Either the comparison of the accounts or the failing login notices it first.
            assert ACCOUNTS_CHANGED in await_status(standby)["abort_reason"]

        wait_until(is_aborted, stops_raising=CHECK_ERRORS)


@pytest.mark.ci
@pytest.mark.etcd
def test_an_etcd_that_checks_no_permissions_under_a_fence_is_never_fenced(etcd):
    is_affected = version_numbers(post_v3(etcd, "maintenance/status")["version"]) < (3, 6)
    enable_auth(etcd)
    with Server(standby_of=url_of(etcd), standby_user="root:secret") as standby:
        await_status(standby, healthy=True)
        result = vardctl(standby, *TAKEOVER, kill_command(etcd))
        assert (result.status != 0, "replace the program" in result.err) == (is_affected,) * 2
        if is_affected:
            assert "error" in post_v3(etcd, "auth/role/add", name="anonymous")
            etcd.kill()
            succeeds(standby, "standby", "promote", "--force", "--yes")
            etcd.start()
            wait_until(lambda: await_status(standby)["old_source"], stops_raising=CHECK_ERRORS)
            succeeds(etcd, "put", "--v3", "k", "v")
            assert "error" in post_v3(etcd, "auth/role/add", name="anonymous")


@pytest.mark.etcd
def test_a_source_whose_fence_cannot_be_checked_is_not_stopped(etcd, monkeypatch):
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        standby.kill()
        succeeds(etcd, "alarm", "disarm")
        put(etcd, "k", "acknowledged")
        etcd.pause()
        with monkeypatch.context() as patch:
            patch.setattr(source, "TIMEOUT_SECONDS", 0.2)
            patch.setattr("vard_http._vardctl.commands.cluster.standby_queries.RETRY_SECONDS", 0)
            standby.start()

            def is_refused():
                assert "has not watched" in fails(standby, *TAKEOVER, kill_command(etcd))

            wait_until(is_refused, stops_raising=CHECK_ERRORS)
        etcd.resume()
        await_equal(etcd, standby)


@pytest.mark.etcd
def test_a_peer_port_that_has_always_refused_does_not_show_the_stop(etcd, monkeypatch):
    unused = lease_port()
    member = int(etcd.endpoint.member_id, 16)
    post_v3(etcd, "cluster/member/update", ID=member, peerURLs=[url_of(unused)])
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        etcd.kill()
        assert b"shutting down" in act(standby, "finish")[1]
        monkeypatch.setattr("vard_http._standby.takeover.SHUTDOWN_SECONDS", 0)
        assert b"promoted" in act(standby, "finish")[1]
    unused.release()


@pytest.mark.etcd
def test_v2_and_alarms_stop_it(etcd_with_v2, bystanders):
    etcd = etcd_with_v2
    dry_run = ("standby", "takeover", "--dry-run")
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert "replace the program" in fails(standby, *TAKEOVER, kill_command(etcd))
        succeeds(etcd, "set", "/k", "v")
        assert "v2 keys" in fails(standby, *dry_run)
        assert "ready" in succeeds(standby, *dry_run, "--discard-v2")
        put(etcd, "k", "not fenced")
        bystanders[etcd].close()
        bystanders[etcd].join()
        post_v3(etcd, "maintenance/alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
        assert "NOSPACE" in fails(standby, *dry_run, "--discard-v2")
        alarm = b'{"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"}'
        send(standby, "POST", "/v3/maintenance/alarm", alarm)
        assert "`vardctl alarm list`" in fails(standby, *dry_run)
        assert "CORRUPT" in vardctl(standby, "alarm", "list").out


def test_a_fenced_source_accepts_no_first_v2_key():
    with start_server("vard") as old, Server(standby_of=url_of(old)) as standby:
        await_status(standby, healthy=True)
        drain(standby)
        assert "fenced for a move" in fails(old, "set", "/k", "lost")
        succeeds(standby, "standby", "abort")
        succeeds(old, "set", "/k", "kept")


@pytest.mark.etcd
def test_members_of_the_source_that_disagree_stop_it(etcd, monkeypatch):
    other = f"http://localhost:{etcd.port}"
    read_header = source.SourceConnection.header

    async def header(connection):
        result = await read_header(connection)
        result.revision += connection.url == other
        return result

    with Server(standby_of=[url_of(etcd), other]) as standby:
        await_status(standby, healthy=True, source=url_of(etcd))
        monkeypatch.setattr(source.SourceConnection, "header", header)
        assert "different data" in fails(standby, *TAKEOVER, "true")
