"""Kubernetes' apiserver on etcd and on vard_http."""

from __future__ import annotations

import itertools
import threading

import pytest

from tests.compat.kubernetes import NOTIFIES, Informer, Refused, Storage
from tests.harness.processes import Server, start_server

PODS = "/registry/pods/"
EVENTS = "/registry/events/"

CLAIM = "--claim-version=3.5.13"
"""From here on it reads from its caches."""


def story(server: Server) -> list[object]:
    """What two apiservers are told."""
    first, second = Storage(server), Storage(server)
    made = [first.create(f"{PODS}{number:02}", "new") for number in range(25)]
    told: list[object] = [made, second.create(f"{PODS}00", "again")]

    informer = Informer(first, PODS)
    pages = first.pages(PODS, 10)
    told.append(next(pages))
    told.append(second.change(f"{PODS}24", made[24], "changed"))
    told.append(second.change(f"{PODS}24", made[24], None))
    told.append(second.change(f"{PODS}11", made[11], None))
    told += pages
    told.append(informer.read())

    lease = first.ask("Lease/LeaseGrant", TTL="2")["ID"]
    last = [first.create(f"{EVENTS}{number}", "", lease) for number in range(3)][-1]
    events = Informer(second, EVENTS)
    events.wait(last + 1)
    told.append(events.events)

    told += [first.compact(0, made[9]), second.compact(0, made[9]), second.compact(1, last)]
    for late in (
        lambda: Informer(first, PODS, since=made[0]).wait(last),
        lambda: first.all(PODS, made[0]),
    ):
        with pytest.raises(Refused) as refused:
            late()
        told.append(str(refused.value))
    informer.wait(first.revision())
    return [*told, informer.events, informer.objects]


@pytest.mark.etcd
def test_it_is_told_the_same() -> None:
    with start_server("etcd", [NOTIFIES]) as etcd:
        expected = story(etcd)
    with start_server("vard", [NOTIFIES, CLAIM]) as vard:
        assert story(vard) == expected


def test_its_cache_has_all_up_to_the_revision_that_it_is_told() -> None:
    stop = threading.Event()

    def write(storage: Storage) -> None:
        for number in itertools.count():
            if stop.is_set():
                break
            key = f"{PODS}{number % 10}"
            if revision := storage.create(key, str(number)):
                storage.change(key, revision, None if number % 2 else "changed")

    with start_server("vard", [CLAIM]) as server:
        storage = Storage(server)
        informer = Informer(storage, PODS)
        writer = threading.Thread(target=write, args=(Storage(server),))
        writer.start()
        try:
            for _ in range(100):
                assert informer.read() == storage.all(PODS, informer.revision)
        finally:
            stop.set()
            writer.join()
