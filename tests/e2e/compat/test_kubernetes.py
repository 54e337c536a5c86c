"""Tests that send the requests of Kubernetes' apiserver to vard_http and to etcd."""

import itertools
import threading

import pytest

from tests.e2e.compat.kubernetes import PROGRESS_NOTIFY_FLAG, Informer, Storage, StoreError
from tests.harness.servers.processes import Server, start_server

pytestmark = pytest.mark.ci

PODS = "/registry/pods/"
EVENTS = "/registry/events/"

CLAIM_VERSION_FLAG = "--claim-version=3.5.24"
"""From this etcd version on, the apiserver serves consistent reads from its cache."""


def run_scenario(server: Server) -> list[object]:
    """Runs two apiservers against `server`, and returns everything that they observe."""
    first = Storage(server)
    second = Storage(server)
    revisions = [first.create(f"{PODS}{number:02}", "new") for number in range(25)]
    observed: list[object] = [revisions, second.create(f"{PODS}00", "again")]

    # Changes between the pages of a list must not show up in that list.
    informer = Informer(first, PODS)
    pages = first.pages(PODS, 10)
    observed.append(next(pages))
    observed.append(second.change(f"{PODS}24", revisions[24], "changed"))
    observed.append(second.change(f"{PODS}24", revisions[24], None))
    observed.append(second.change(f"{PODS}11", revisions[11], None))
    observed += pages
    observed.append(informer.read())

    # Events share a lease and are deleted with it. The lease is revoked, because one that is short
    # enough to wait for could expire before a busy machine has created them.
    lease = first.call("Lease/LeaseGrant", TTL="3600")["ID"]
    for number in range(3):
        last_revision = first.create(f"{EVENTS}{number}", "", lease)
    event_informer = Informer(second, EVENTS)
    first.call("Lease/LeaseRevoke", ID=lease)
    event_informer.wait(last_revision + 1)
    observed.append(event_informer.events)

    # Only one apiserver compacts in each round, and compacted revisions are no longer readable.
    observed.append(first.compact(0, revisions[9]))
    observed.append(second.compact(0, revisions[9]))
    observed.append(second.compact(1, last_revision))
    for read_compacted in (
        lambda: Informer(first, PODS, since=revisions[0]).wait(last_revision),
        lambda: first.all(PODS, revisions[0]),
    ):
        with pytest.raises(StoreError) as caught:
            read_compacted()
        observed.append(str(caught.value))

    # No pod has changed since, so only a progress notification can end this wait.
    informer.wait(first.revision())
    return [*observed, informer.events, informer.objects]


@pytest.mark.etcd
def test_apiserver_observes_the_same_as_on_etcd() -> None:
    with start_server("etcd", [PROGRESS_NOTIFY_FLAG]) as etcd:
        expected = run_scenario(etcd)
    with start_server("vard", [PROGRESS_NOTIFY_FLAG, CLAIM_VERSION_FLAG]) as vard:
        assert run_scenario(vard) == expected


def test_cache_is_complete_up_to_the_progress_revision() -> None:
    stop = threading.Event()

    def write(storage: Storage) -> None:
        for number in itertools.count():
            if stop.is_set():
                break
            key = f"{PODS}{number % 10}"
            if revision := storage.create(key, str(number)):
                storage.change(key, revision, None if number % 2 else "changed")

    with start_server("vard", [CLAIM_VERSION_FLAG]) as server:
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
