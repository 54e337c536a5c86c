"""Faults that seeds have found, each in a scenario that does not depend on its seed."""

import asyncio
import json
import sqlite3
from base64 import b64decode, b64encode
from functools import partial

import pytest

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.scenarios.disks import make_disks
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.process import System
from vard_http._history import queries as history_queries
from vard_http._protobuf import messages as pb
from vard_http._rejoin import detection, repair
from vard_http._statemachine.mvcc.keys.readers import Fetch, Pause

pytestmark = pytest.mark.ci


def test_reports_of_different_moments_do_not_advise_forcing(monkeypatch):
    survey = repair.survey
    mixed = []

    async def survey_with_one_late_report(*arguments):
        reports = await survey(*arguments)
        first, *others, last = world.hosts
        if System.running.machine is last and not mixed:
            await asyncio.sleep(0.5)
            reports = await survey(*arguments)
            await world.site.until_serving([first, *others])
            reports[first.peer_url] = (await survey(*arguments))[first.peer_url]
            mixed.append(reports)
        return reports

    monkeypatch.setattr(repair, "survey", survey_with_one_late_report)
    profile = "members:size=5,auto_rejoin=1,budget_percent=0,kill"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.site.start()
        run(world.site.until_serving())
    assert mixed
    assert not [line for line in world.system.lines if "--force-new-cluster" in line]


def test_reports_that_were_asked_for_before_a_commit_do_not_outdate_the_majority(monkeypatch):
    """They say nothing of the entries with which the majority has since diverged."""
    survey = detection.survey
    delayed = []

    async def survey_across_the_partition(peers, *arguments):
        network = world.system.network
        host = System.running.machine
        if len(peers) > 1 and host.replica.has_started and network.blocked:
            delayed.append(host.replica.commit_index)
            await until(lambda: not network.blocked)
        return await survey(peers, *arguments)

    async def scenario():
        disks = await make_disks(world)
        cluster = Cluster(world, 3, auto_rejoin=True)
        cluster.boot(disks.current.images)
        await cluster.serves(disks.current.data)
        (former,) = cluster.leaders
        others = [host for host in cluster.hosts if host is not former]
        await asyncio.sleep(0.2)
        monkeypatch.setattr(detection, "STARTING_INTERVAL_SECONDS", 0.05)
        monkeypatch.setattr(detection, "survey", survey_across_the_partition)
        with cluster.cut_off(former):
            cluster.boot(disks.old.images, others)
            await cluster.serves(disks.old.data, others)
            data = disks.old.data | await cluster.write(others[0])
        await former.exits("have committed different entries", may_serve=True)
        await cluster.serves(data, others)

    with simulated_world("members:starts_with_data", 0, Schedule()) as (world, run):
        run(scenario())
    assert delayed


def test_a_history_query_that_outlasts_its_member_logs_no_exception(monkeypatch):
    read_when_idle = history_queries.read_when_storage_idle

    async def read_until_closed(replica, read):
        if read == replica.key_history.spans:
            return await read_when_idle(replica, read)
        world.hosts[0].terminate()
        while True:
            await asyncio.sleep(0)
            await read_when_idle(replica, read)

    async def query_and_stop():
        await world.site.until_serving()
        (host,) = world.site.hosts
        await world.api.request(host, "PUT", "/v2/keys/a", "value=b")
        query = {"api": 2, "key": b64encode(b"/a").decode()}
        with pytest.raises(Failed):
            await world.api.request(host, "POST", "/vard/history", query)
        await asyncio.sleep(2)  # The simulator fails a run in which a member logs an exception.

    monkeypatch.setattr(history_queries, "read_when_storage_idle", read_until_closed)
    profile = "members:size=1,history_bytes=100000,budget_percent=0,kill"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.site.start()
        run(query_and_stop())


def test_a_change_with_a_slow_clocks_time_expires_no_earlier_than_the_change_before_it():
    async def put(host, value):
        body = await world.api.request(host, "PUT", "/v2/keys/a", f"value={value}")
        return json.loads(body)["node"]["modifiedIndex"]

    async def scenario():
        await world.site.until_serving()
        (host,) = world.site.hosts
        await asyncio.sleep(1)
        first = await put(host, "1")
        host.clock.date -= 7200 * 10**9
        second = await put(host, "2")
        host.clock.date += 7200 * 10**9
        third = await put(host, "3")
        await asyncio.sleep(3)
        query = {"api": 2, "key": b64encode(b"/a").decode()}
        page = json.loads(await world.api.request(host, "POST", "/vard/history", query))
        found = [(each["revision"], b64decode(each["value"])) for each in page["changes"]]
        assert found == [(third, b"3"), (second, b"2"), (first, b"1")]
        past = await world.api.request(host, "POST", "/vard/history", query | {"then": first})
        assert [b64decode(each["value"]) for each in json.loads(past)["keys"]] == [b"1"]

    profile = "members:size=1,history_bytes=100000,budget_percent=0,v2_events=1,kill"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.site.start()
        run(scenario())


def test_a_member_that_cannot_store_its_latest_v2_changes_does_not_answer_without_them():
    """A stored change gets its value from the next one, or else from the present key."""

    async def scenario():
        await world.site.until_serving()
        (host,) = world.site.hosts
        query = {"api": 2, "key": b64encode(b"/a").decode()}
        await world.api.request(host, "PUT", "/v2/keys/a", "value=1")
        await asyncio.sleep(3)
        await world.api.request(host, "PUT", "/v2/keys/a", "value=2")
        host.disk_error = sqlite3.SQLITE_FULL
        for each in (query, query | {"then": 1}, query | {"summary": {}}):
            with pytest.raises(Failed, match=r"503.*cannot write to its disk"):
                await world.api.request(host, "POST", "/vard/history", each)
        await world.api.request(host, "POST", "/vard/history", query | {"api": 3})
        host.disk_error = None
        await asyncio.sleep(3)
        page = json.loads(await world.api.request(host, "POST", "/vard/history", query))
        assert [b64decode(each["value"]) for each in page["changes"]] == [b"2", b"1"]

    profile = "members:size=1,history_bytes=100000,budget_percent=0,full_disk"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.site.start()
        run(scenario())


@pytest.mark.parametrize("is_fetched", [False, True])
def test_no_slice_runs_after_its_member_has_closed_the_storage(is_fetched):
    """The catch-up of watchers belongs to no request, so no disconnect ends it."""

    def read_forever(replica):
        slices.append(next(replica.storage.revisions.summaries(0)))
        world.hosts[0].clock.offset += 1000  # The slice has taken a millisecond.
        pause = Fetch([0], 1) if is_fetched else Pause.SLICE
        replica.slices.schedule(partial(read_forever, replica), pause)

    async def scenario():
        await world.site.until_serving()
        (host,) = world.site.hosts
        for _ in range(30):
            await world.api.call(host, "KV/Put", pb.PutRequest(b"a", b"b"))
        await asyncio.sleep(1)
        host.process.call_soon(read_forever, host.replica)
        await asyncio.sleep(0.01)
        host.terminate()
        await asyncio.sleep(2)  # The simulator fails a run in which a member logs an exception.

    slices = []
    with simulated_world("members:size=1,snapshot_count=10,kill", 0, Schedule()) as (world, run):
        world.site.start()
        run(scenario())
    assert slices
