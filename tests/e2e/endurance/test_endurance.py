"""Runs the two hours' checks for some seconds, and shows that they can fail."""

import itertools

import pytest

from tests.e2e.endurance import copies, workload
from tests.e2e.endurance.apis import V2, V3, Standby
from tests.e2e.endurance.resources import check_level
from tests.e2e.endurance.run import Plan, Run
from tests.e2e.endurance.secure_site import SecureSite
from tests.e2e.endurance.site import BareSite
from vard_http.client.recipes.locks import BaseLock


async def violated(plan, out):
    return [v.name for v in await Run(plan, out).verdicts() if v.outcome != "holds"]


@pytest.mark.parametrize("site", [BareSite, SecureSite])
async def test_every_check_holds_through_a_kill_a_pause_and_a_restart(site, tmp_path):
    assert await violated(Plan(seconds=30, fault_seconds=5, seed=1, site=site), tmp_path) == []


def drop_an_event(monkeypatch):
    watch = V2.watch

    async def with_gap(api, directory, since):
        numbers = itertools.count()
        async for event in watch(api, directory, since):
            if "/small/" not in event.key or next(numbers):
                yield event

    monkeypatch.setattr(V2, "watch", with_gap)


def lose_a_key(kind):
    def mutate(monkeypatch):
        read = kind.read

        async def without_first(api, directory):
            keys = await read(api, directory)
            keys.pop(f"{directory}first", None)
            return keys

        monkeypatch.setattr(kind, "read", without_first)

    return mutate


def give_everyone_a_lock(monkeypatch):
    create = BaseLock.__init__

    def create_private(lock, client, name, **options):
        create(lock, client, f"{name}-{id(client)}", **options)

    monkeypatch.setattr(BaseLock, "__init__", create_private)


def shorten_the_ttl(monkeypatch):
    put = V2.put_expiring
    monkeypatch.setattr(workload, "TTL_SECONDS", 60)
    monkeypatch.setattr(V2, "put_expiring", lambda api, key, ttl: put(api, key, 1))


def restore_an_older_revision(monkeypatch):
    restore = copies._restore

    async def outdated(site):
        dumps = await restore(site)
        key = f"{workload.DIRECTORY}first"
        value, created, revision, lease = dumps["v3"][key]
        dumps["v3"][key] = value, created, revision - 1, lease
        return dumps

    monkeypatch.setattr(copies, "_restore", outdated)


@pytest.mark.parametrize(
    ("mutate", "check"),
    [
        (drop_an_event, "watches are complete and in order"),
        (lose_a_key(V3), "has every acknowledged write"),
        (lose_a_key(Standby), "the standby has every acknowledged write"),
        (give_everyone_a_lock, "a lock has one holder"),
        (shorten_the_ttl, "no key expires early"),
        (restore_an_older_revision, "the restore is exact"),
    ],
)
async def test_a_check_notices_its_fault(mutate, check, monkeypatch, tmp_path):
    mutate(monkeypatch)
    names = await violated(Plan(seconds=10, fault_seconds=16, seed=1), tmp_path)
    assert any(name.endswith(check) for name in names), names


@pytest.mark.parametrize(
    ("name", "step", "is_noticed"),
    [
        ("n1 memory", 2**20, True),
        ("n1 files", 1, True),
        ("n2 disk", 2**20, True),
        ("n2 memory", 2**20, False),
        ("backups age", 60, True),
    ],
)
def test_growth_is_a_violation_only_if_it_continues(name, step, is_noticed):
    def holds(last_growing_minute):
        values = [step * min(minute, last_growing_minute) for minute in range(120)]
        verdicts = check_level({"backups age": [0], name: values}, ["n2"], hour_seconds=300)
        return all(verdict.outcome == "holds" for verdict in verdicts)

    assert holds(30)
    assert holds(120) != is_noticed
