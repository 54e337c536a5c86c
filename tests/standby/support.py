"""Works with embedded members and with processes alike."""

import json
import time

import grpc

from tests.cluster.etcd_histories import content_of, download
from tests.ctl.in_process import run_with_environment
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.v3 import to_base64
from tests.monitoring.support import send
from vard_http.client import v3

SOURCE_FLAGS = ("--bcrypt-cost=4", "--heartbeat-interval=50", "--election-timeout=500")


def url_of(server):
    return f"http://127.0.0.1:{server.port}"


def client(server, **login):
    return v3.Client(url_of(server), timeout=TIMEOUT_SECONDS, **login)


def vardctl(servers, *arguments):
    members = servers if hasattr(servers, "__iter__") else [servers]
    options = ["--endpoints", ",".join(map(url_of, members)), "--user", "root:secret"]
    return run_with_environment([*options, *arguments], {"PATH": "/usr/bin:/bin"})


def succeeds(servers, *arguments):
    result = vardctl(servers, *arguments)
    assert result.status == 0, result
    return result.out


def fails(servers, *arguments):
    result = vardctl(servers, *arguments)
    assert result.status != 0, result
    return result.err


def eventually(check):
    """Repeats `check` until none of its assertions fails, and returns its result."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            return check()
        except (AssertionError, grpc.RpcError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def await_status(standby, **expected):
    def check():
        result = vardctl(standby, "-o", "json", "standby", "status")
        status = json.loads(result.out or "{}")
        assert status.items() >= expected.items(), result
        assert (result.status == 0) == status["healthy"]
        return status

    return eventually(check)


def content(server):
    """Has every stored revision, HashKV, the leases, the users and the roles."""
    return content_of(*download(server))


def await_equal(source, *members):
    def check():
        expected = content(source)
        for member in members:
            assert content(member) == expected

    _, (revision, _, _) = download(source)
    await_status(members, healthy=True, verified_revision=revision)
    eventually(check)


def kill_command(*servers):
    return "kill -9 " + " ".join(str(server.pid) for server in servers)


def act(standby, action):
    """Does one step of vardctl, which then is as good as killed."""
    body = f'{{"action": "{action}"}}'
    login = f"Basic {to_base64('root:secret')}"
    headers = {"Content-Type": "application/json", "Authorization": login}
    return send(standby, "POST", "/vard/standby", body, headers=headers)


def drain(standby):
    await_status(standby, healthy=True)
    act(standby, "fence")
    await_status(standby, state="drained")
