"""`lock`, `elect` and `lease` in v3, also together with etcdctl."""

import contextlib
import json
import os
import subprocess

import pytest

from tests.e2e.vardctl import child_process


@contextlib.contextmanager
def etcdctl(server, *arguments):
    """Runs etcdctl in the background, and yields its first line: the key that it holds."""
    command = ["etcdctl", "--endpoints", server.endpoint.client_url, *arguments]
    environ = {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.kill()


def enqueue(client, name, value):
    """Writes a contender's key as etcd's Go client does, and returns it."""
    lease = client.grant(600)
    client.put(f"{name}/{lease:x}", value, lease=lease)
    return client.get(f"{name}/{lease:x}")


@pytest.mark.etcd
@pytest.mark.parametrize("arguments", [("lock", "/job"), ("elect", "/job", "one")])
def test_a_lock_of_etcdctl_excludes_vardctl_until_it_is_revoked(vardctl, server, arguments):
    with etcdctl(server, *arguments) as key:
        assert vardctl("lock --v3 --timeout 0 /job -- true").status == 124
        assert vardctl("elect --v3 --timeout 0 /job two").status == 124
        assert vardctl("lock --who --v3 /job").out.splitlines()[1].split()[:2] == ["holds", key]
        in_v2 = vardctl("lock --who /job")
        assert in_v2.err.startswith("In v3, the lock /job is held: use --v3\n")
        assert vardctl("lock --revoke --v3 --yes /job").status == 0
        # In this process, running a command would make the test runner adopt every later orphan.
        with child_process.vardctl(server, "lock", "--v3", "/job", "--", "true") as process:
            assert process.end() == (0, "")


def test_who_shows_the_holder_since_the_handover_and_the_waiters(vardctl, server, client):
    first, second, third = (enqueue(client, "job", value) for value in ("a", "b", "c"))
    client.revoke(first.lease)
    queue = json.loads(vardctl("-o json lock --who --v3 job").out)
    holder, (waiter,) = queue["holder"], queue["waiters"]
    assert (holder["key"], holder["value"], waiter["key"]) == (second.name, "b", third.name)
    assert 0 < holder["ttl"] <= 600
    if server.kind == "vard":
        assert holder["client"] == "127.0.0.1"
        assert holder["since"] >= waiter["since"]
    else:
        assert holder["since"] is None


def test_nothing_is_revoked_without_a_confirmation_or_a_lock(vardctl, client):
    holder = enqueue(client, "job", "")
    client.put("data/k", "v", lease=holder.lease)
    assert vardctl("lock --revoke --v3 job").status == 1
    assert vardctl(f"lease revoke {holder.lease:x}").status == 1
    assert "not the key of a lock" in vardctl("lock --revoke --v3 --yes data").err
    assert client.leases() == [holder.lease]


@pytest.mark.ci
def test_a_lease_is_granted_shown_renewed_and_revoked(vardctl, client):
    lease = vardctl("lease grant 600").out.strip()
    assert vardctl(f"put --v3 --lease {lease} k v").status == 0
    assert vardctl(f"lease show {lease}").out.endswith("s of 600s left, 1 key\n  k\n")
    row = vardctl("lease").out.splitlines()[1].split()
    assert (row[0], row[2:]) == (lease, ["600s", "k"])
    assert json.loads(vardctl("-o json lease list").out)["keys"] == [{"key": "k"}]
    assert vardctl(f"lease keep-alive --once {lease}").out == f"lease {lease} renewed for 600s\n"
    assert vardctl(f"lease revoke --yes {lease}").status == 0
    assert client.get("k") is None
    assert vardctl(f"lease show {lease}").status == 4
