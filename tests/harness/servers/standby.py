"""Works with embedded members and with processes alike."""

import json
import re
import subprocess
from contextlib import contextmanager

import grpc

from tests.harness.clients.reports import send
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.samples.etcd_histories import content_of, download
from tests.harness.servers.ports import lease_port
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import v3

SOURCE_FLAGS = ("--bcrypt-cost=4", "--heartbeat-interval=50", "--election-timeout=500")
ETCD_FLAGS = (*SOURCE_FLAGS, "--enable-v2=false")
"""A takeover refuses an etcd that serves v2."""

CHECK_ERRORS = (AssertionError, grpc.RpcError)
"""A check raises these while a standby has not reached the expected state."""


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


def await_status(standby, **expected):
    def check():
        result = vardctl(standby, "-o", "json", "standby", "status")
        status = json.loads(result.out or "{}")
        assert status.items() >= expected.items(), result
        assert (result.status == 0) == status["healthy"]
        return status

    return wait_until(check, stops_raising=CHECK_ERRORS)


def await_problem(standby, words):
    def check():
        status = await_status(standby, healthy=False)
        assert words in status["problem"], status
        return status

    return wait_until(check, stops_raising=CHECK_ERRORS)


def etcdctl(server, *arguments):
    command = ["etcdctl", f"--endpoints={url_of(server)}", "--user=root:secret", *arguments]
    timeouts = [f"--{name}-timeout={TIMEOUT_SECONDS}s" for name in ("dial", "command")]
    return subprocess.check_output([*command, *timeouts], text=True)


def follow_advice(server, advice, *confirmation):
    """Runs the one command that `advice` quotes."""
    (command,) = re.findall("`(.*?)`", advice)
    program, *arguments = command.split()
    {"vardctl": succeeds, "etcdctl": etcdctl}[program](server, *arguments, *confirmation)


def enable_auth(server):
    post_v3(server, "auth/user/add", name="root", password="secret")
    post_v3(server, "auth/role/add", name="root")
    post_v3(server, "auth/user/grant", user="root", role="root")
    assert "error" not in post_v3(server, "auth/enable")


def jwt_setting(directory):
    """Returns a value for --auth-token with which both sides sign JWTs with one key."""
    (directory / "jwt-key").write_text("secret" * 8)
    return f"jwt,sign-method=HS256,priv-key={directory}/jwt-key"


@contextmanager
def hidden_address():
    """Yields a flag that makes a member advertise a port where nobody listens, as behind NAT."""
    unused = lease_port()
    try:
        yield f"--advertise-client-urls={url_of(unused)}"
    finally:
        unused.release()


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
    wait_until(check, stops_raising=CHECK_ERRORS)


def kill_command(*servers):
    return "kill -9 " + " ".join(str(server.pid) for server in servers)


def act(standby, action, **options):
    """Does one step of vardctl, which then is as good as killed."""
    body = json.dumps({"action": action, **options})
    login = f"Basic {to_base64('root:secret')}"
    headers = {"Content-Type": "application/json", "Authorization": login}
    return send(standby, "POST", "/vard/standby", body, headers=headers)


def drain(standby):
    await_status(standby, healthy=True)
    status, body = act(standby, "fence")
    assert status == 200, body
    await_status(standby, state="drained")
