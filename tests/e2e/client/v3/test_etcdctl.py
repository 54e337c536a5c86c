"""The client's locks and elections share their queues with etcdctl's."""

import select
import subprocess

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize(
    ("recipe", "command"), [("lock", ["lock", "job"]), ("election", ["elect", "job", "etcdctl"])]
)
def test_the_client_and_etcdctl_wait_for_each_other(server, client, recipe, command):
    options = [f"--endpoints={server.endpoint.client_url}", f"--dial-timeout={TIMEOUT_SECONDS}s"]
    ours = getattr(client, recipe)("job", ttl=600)
    assert ours.acquire()
    with subprocess.Popen(["etcdctl", *options, *command], stdout=subprocess.PIPE) as etcdctl:
        try:
            wait_until(lambda: len(client.range("job/")) == 2, "etcdctl is in the queue")
            assert not select.select([etcdctl.stdout], [], [], 0.2)[0]
            ours.release()
            assert etcdctl.stdout.readline().startswith(b"job/")
            assert not ours.acquire(timeout=0)
        finally:
            etcdctl.terminate()
    assert ours.acquire(timeout=TIMEOUT_SECONDS)
    ours.release()
