"""However a takeover ends, one cluster serves, or the status names the command that is needed."""

import asyncio
import os
import queue
import shutil
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from loadtest.link import Link
from tests.harness.clients.v3 import post_v3, put
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.standby import (
    CHECK_ERRORS,
    ETCD_FLAGS,
    act,
    await_status,
    content,
    drain,
    enable_auth,
    fails,
    follow_advice,
    hidden_address,
    kill_command,
    succeeds,
    url_of,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._dial.grpc import CallFailed, Code
from vard_http._standby import fence, reconciler, source, supervision
from vard_http._standby.messages import Query
from vard_http._standby.takeover import Takeover
from vard_http._vardctl.commands.cluster import standby as standby_commands
from vard_http._vardctl.commands.cluster import standby_takeover
from vard_http.embed import Cluster, Server

pytestmark = pytest.mark.etcd

TAKEOVER = ("standby", "takeover", "--yes", "--stop-source")


@contextmanager
def running_vardctl(standby, *arguments):
    command = [
        sys.executable,
        "-m",
        "vard_http._vardctl",
        f"--endpoints={url_of(standby)}",
        *arguments,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("ending", ["SIGINT", "SIGTERM", "SIGHUP", "SIGKILL", "timeout"])
def test_the_source_serves_again_and_no_child_survives(etcd, ending):
    stop = f"setsid sh -c 'echo child; sleep 600; {kill_command(etcd)}' & wait"
    wait = 5 if ending in ("SIGKILL", "timeout") else 600
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        with running_vardctl(standby, *TAKEOVER, stop, f"--wait={wait}") as process:
            assert "child\n" in process.stdout
            if ending != "timeout":
                os.kill(process.pid, signal.Signals[ending])
            # The pipe stays open for as long as any child lives.
            process.communicate(timeout=TIMEOUT_SECONDS)
            assert process.returncode
        await_status(standby, state="following", healthy=True)
        put(etcd, "k", "v")


@pytest.mark.ci
def test_no_fence_follows_a_vardctl_that_was_killed_during_the_preparation(etcd, monkeypatch):
    preparing = threading.Event()
    killed = threading.Event()
    states = queue.Queue()
    answer = Takeover.answer

    async def copy_many_leases(_, *, all_ttls=False):
        if all_ttls:
            preparing.set()
            await asyncio.to_thread(killed.wait, TIMEOUT_SECONDS)
        return set()

    async def record_state(takeover, query):
        status = await answer(takeover, query)
        if killed.is_set():
            states.put(status.state)
        return status

    monkeypatch.setattr(reconciler.Reconciler, "copy_leases", copy_many_leases)
    monkeypatch.setattr(Takeover, "answer", record_state)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        with running_vardctl(standby, *TAKEOVER, "true"):
            assert preparing.wait(TIMEOUT_SECONDS)
        killed.set()
        assert states.get(timeout=TIMEOUT_SECONDS) == "following"


@pytest.mark.parametrize("step", ["_assess", "_prepare"])
def test_an_abort_from_another_terminal_ends_a_takeover_before_its_fence(etcd, step, monkeypatch):
    work = getattr(Takeover, step)
    aborts = [Query("abort")]

    async def abort_meanwhile(takeover, *arguments):
        result = await work(takeover, *arguments)
        if aborts:
            await takeover.answer(aborts[0])
            aborts.clear()
        return result

    monkeypatch.setattr(Takeover, step, abort_meanwhile)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert "aborted" in fails(standby, *TAKEOVER, kill_command(etcd))
        put(etcd, "k", "v")


@pytest.mark.parametrize("after", ["check", "progress", "prepare"])
def test_an_abort_between_two_requests_ends_the_takeover(etcd, after, monkeypatch):
    ask = standby_takeover.retry_query
    pending = {after}

    def ask_and_abort(session, query):
        status = ask(session, query)
        if query.action in pending:
            pending.clear()
            assert ask(session, Query("abort")).state == "following"
        return status

    for module in (standby_commands, standby_takeover):
        monkeypatch.setattr(module, "retry_query", ask_and_abort)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert "aborted meanwhile" in fails(standby, *TAKEOVER, kill_command(etcd))
        put(etcd, "k", "v")


def test_the_deadline_outlives_the_leader(etcd):
    with Cluster(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        leader = standby.leader
        act(leader, "fence", wait_seconds=2)
        leader.kill()

        def is_aborted():
            assert "within 2 s" in await_status(standby, state="following")["abort_reason"]

        wait_until(is_aborted, stops_raising=CHECK_ERRORS)
        put(etcd, "k", "v")
        await_status(standby, healthy=True)
        assert "--takeover-client-urls" in fails(standby, "standby", "takeover", "--dry-run")


def test_the_deadline_spares_a_takeover_whose_source_has_stopped(etcd, monkeypatch):
    monkeypatch.setattr(supervision, "OLD_SOURCE_POLL_SECONDS", 0.1)
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        etcd.kill()
        act(standby, "fence", wait_seconds=0.1)
        status = await_status(standby, state="drained", deadline_seconds=0)
        assert "vardctl standby takeover" in fails(standby, "standby", "abort")
        follow_advice(standby, status["advice"], "--yes")
        succeeds(standby, "put", "--v3", "k", "v")
        etcd.start()
        await_status(standby, state="promoted", healthy=False, old_source=url_of(etcd))
        etcd.kill()
        await_status(standby, healthy=True)


def test_a_stop_that_takes_effect_although_it_fails_leads_to_the_promotion(etcd):
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert "promoted" in succeeds(standby, *TAKEOVER, f"{kill_command(etcd)}; false")


def await_advice(standby, words):
    def check():
        advice = await_status(standby)["advice"]
        assert words in advice
        return advice

    return wait_until(check, stops_raising=CHECK_ERRORS)


def test_a_source_that_dies_after_the_abort_is_replaced_as_advised(etcd):
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        succeeds(standby, "standby", "abort")
        etcd.kill()
        follow_advice(standby, await_advice(standby, "start the source"), "--yes")
        succeeds(standby, "put", "--v3", "k", "v")


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_fence_that_cannot_be_removed_is_handled_as_advised(is_stopped, monkeypatch):
    with (
        hidden_address() as flag,
        start_server("etcd", [*ETCD_FLAGS, flag]) as etcd,
        Link(etcd.port) as link,
        Server(standby_of=link.url) as standby,
    ):

        async def cut(_):
            link.is_cut = True
            raise fence.Refused("the link is cut")

        monkeypatch.setattr(fence.Fence, "_drain", cut)
        await_status(standby, healthy=True)
        act(standby, "fence", source_direct=True)
        await_status(standby, state="aborting")
        if is_stopped:
            etcd.kill()
            follow_advice(standby, await_advice(standby, "promote"), "--yes")
        else:
            follow_advice(etcd, await_advice(standby, "etcdctl"))
        succeeds(standby if is_stopped else etcd, "put", "--v3", "k", "v")


@pytest.mark.parametrize("is_client_port_known", [True, False])
def test_a_closed_forwarder_is_no_stop(etcd, is_client_port_known, monkeypatch):
    async def no_flags(*_):
        return {}

    monkeypatch.setattr(source.Source, "flags", no_flags)
    monkeypatch.setattr("vard_http._standby.takeover.SHUTDOWN_SECONDS", 0)
    with Link(etcd.port) as link:
        etcd.extra_flags += (f"--advertise-client-urls={link.url}",)
        etcd.restart()
        standby = Server(standby_of=url_of(etcd) if is_client_port_known else link.url)
        with standby:
            drain(standby)
            link.close()
            assert b"the source still" in act(standby, "finish")[1]
            assert b"the source still" in act(standby, "finish", source_isolated=True)[1]
            assert "the source still" in fails(standby, "standby", "promote", "--force", "--yes")


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ("user add eve:pw", "user 'eve' was added"),
        ("user grant-role ann root", "user 'ann' was changed"),
        ("user passwd ann --interactive=false", "a password was changed"),
        ("auth disable", "auth was disabled"),
    ],
)
@pytest.mark.usefixtures("as_etcd_3_6")
def test_a_change_of_accounts_under_the_fence_aborts_and_is_named(etcd, change, named):
    post_v3(etcd, "auth/user/add", name="ann", password="")
    enable_auth(etcd)
    etcdctl = f"{shutil.which('etcdctl')} --endpoints={url_of(etcd)} --user=root:secret"
    with Server(standby_of=url_of(etcd), standby_user="root:secret") as standby:
        await_status(standby, healthy=True)
        stop = f"echo new | {etcdctl} {change}; sleep 600; {kill_command(etcd)}"
        assert named in fails(standby, *TAKEOVER, stop)
        succeeds(etcd, "put", "--v3", "k", "v")
        await_status(standby, healthy=True)
        assert named in fails(standby, *TAKEOVER, kill_command(etcd))
        succeeds(standby, "standby", "takeover", "--dry-run", "--accept-accounts")
        etcd.kill()
        assert named in fails(standby, "standby", "promote")


@pytest.mark.parametrize("code", [Code.UNAVAILABLE, Code.PERMISSION_DENIED])
def test_a_failed_call_during_an_abort_hides_no_change_of_accounts(etcd, code, monkeypatch):
    have_changed = fence.Fence._have_accounts_changed
    failures = [CallFailed(code, "failed")]

    async def notice_late(self):
        if self._local.state.phase != "aborting":
            return False
        if failures:
            raise failures.pop()
        return await have_changed(self)

    monkeypatch.setattr(fence.Fence, "_have_accounts_changed", notice_late)
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        post_v3(etcd, "auth/user/add", name="eve", password="secret")
        succeeds(standby, "standby", "abort")
        assert "'eve' was added" in fails(standby, *TAKEOVER, kill_command(etcd))


def test_a_stop_ends_before_the_deadline_even_if_the_drain_was_seen_late(etcd, monkeypatch):
    wait_until_drained = standby_takeover._wait_until_drained

    def see_late(*arguments):
        return replace(wait_until_drained(*arguments), deadline_seconds=5.5)

    monkeypatch.setattr(standby_takeover, "_wait_until_drained", see_late)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        stop = f"sleep 60; {kill_command(etcd)}"
        assert "did not end" in fails(standby, *TAKEOVER, stop, "--wait=600")
        put(etcd, "k", "v")


def test_the_ttls_of_many_leases_are_read_before_the_fence(etcd, monkeypatch):
    asked = []
    granted_ttls = source.SourceConnection.granted_ttls

    async def record(connection, ids):
        asked.extend(ids if await connection.alarms() else ())
        return await granted_ttls(connection, ids)

    monkeypatch.setattr(source.SourceConnection, "granted_ttls", record)
    monkeypatch.setattr(fence, "CONCURRENT_CALLS", 5)
    monkeypatch.setattr(reconciler, "_RECHECKED_LEASES", 0)
    for lease in range(1, 11):
        post_v3(etcd, "lease/grant", ID=lease, TTL=600)
    with Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        succeeds(standby, "standby", "pause")
        post_v3(etcd, "lease/revoke", ID=1)
        post_v3(etcd, "lease/grant", ID=1, TTL=700)
        succeeds(standby, "standby", "resume")
        await_status(standby, healthy=True)
        expected = content(etcd)
        succeeds(standby, *TAKEOVER, kill_command(etcd))
        assert (content(standby), asked) == (expected, [])


def test_a_source_that_hides_its_auth_revision_is_watched_too(etcd, monkeypatch):
    async def unknown(*_):
        return None

    monkeypatch.setattr(source.SourceConnection, "metric", unknown)
    monkeypatch.setattr(source.SourceConnection, "auth_status", unknown)
    with Server(standby_of=url_of(etcd)) as standby:
        drain(standby)
        post_v3(etcd, "auth/user/add", name="eve", password="secret")
        assert "'eve' was added" in await_status(standby, state="following")["abort_reason"]
        expected = content(etcd)
        succeeds(standby, *TAKEOVER, kill_command(etcd), "--accept-accounts")
        assert content(standby) == expected


def test_a_stop_that_completes_after_the_loss_of_the_quorum_leads_to_the_promotion(monkeypatch):
    abort = standby_takeover.abort_takeover
    with running_cluster("etcd", 2, ETCD_FLAGS) as cluster:
        early, late = cluster.servers

        def abort_too_late(session):
            late.kill()
            abort(session)

        monkeypatch.setattr(standby_takeover, "abort_takeover", abort_too_late)
        with Server(standby_of=url_of(early)) as standby:
            await_status(standby, healthy=True)
            assert "promoted" in succeeds(standby, *TAKEOVER, f"{kill_command(early)}; false")
