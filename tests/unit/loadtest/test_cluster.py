"""How long a turn waits for the members to become idle."""

from types import SimpleNamespace

import pytest

from loadtest import cluster
from loadtest.case import Bench
from loadtest.servers import VARD


@pytest.mark.parametrize(
    ("is_alive", "busy_seconds", "waited_seconds"),
    [(True, 0, 0.2), (True, 1, 1.2), (True, 1000, 4), (False, 1000, 0)],
)
def test_a_turn_ends_when_the_members_are_idle_or_after_a_few_seconds(
    monkeypatch, tmp_path, is_alive, busy_seconds, waited_seconds
):
    sleeps = []

    def now():
        return round(sum(sleeps), 3)

    monkeypatch.setattr(cluster, "time", SimpleNamespace(monotonic=now, sleep=sleeps.append))
    monkeypatch.setattr(cluster.procfs, "cpu_seconds", lambda pid: min(now(), busy_seconds))
    bench = Bench(VARD, round=1, seconds=1, data=tmp_path)
    bench.cluster().members = [SimpleNamespace(alive=is_alive, pid=1)]

    bench.await_idle()

    assert now() == waited_seconds
