"""Checks that only root sees a value that etcd's own API would no longer give."""

import json

import pytest

from tests.harness.clients.reports import b64, send, v2_client
from tests.harness.clients.vardctl import run_with_environment
from vard_http._statemachine.key_history import with_default_exclusions
from vard_http.embed import Server

pytestmark = pytest.mark.ci


def run(server, user, api, command):
    arguments = ["--endpoints", server.endpoint, "-u", f"{user}:{user}", f"--api={api}"]
    return run_with_environment([*arguments, *command.split()], {}, stdin=b"ann\n")


@pytest.fixture(scope="module")
def server():
    """Has a replaced and a deleted secret that etcd has forgotten, and a recent change."""
    with Server(bcrypt_cost=4) as server:

        def as_root(*commands, apis=(2, 3)):
            for api in apis:
                for command in commands:
                    assert run(server, "root", api, command).status == 0

        as_root("auth setup --grant ann=/app/*", apis=[3])
        as_root("user passwd ann", "put /app/replaced secret", "put /app/deleted secret")
        as_root("put /app/recent before", "put /app/replaced harmless", "rm /app/deleted")
        as_root("put /app/tree/old secret", "put /app/tree/old harmless")
        as_root("put /other v", "compact --yes", apis=[3])
        with v2_client(server, "root") as client:
            client.set("/app/tree/refreshed", "secret", ttl=3600)
            for _ in range(1000):
                client.set("/other", "v")
            client.refresh("/app/tree/refreshed", ttl=3600)
        as_root("put /app/recent after", "put /app/tree/leaf seen", "rm -r /app/tree")
        yield server


def responses(server, user, api):
    """Yields the responses to all kinds of queries, at each early revision."""
    token = json.dumps({"name": user, "password": user})
    token = json.loads(send(server, "POST", "/v3/auth/authenticate", token)[1])["token"]
    kinds = [{}, {"undo": True}, {"partial": True}, {"start": ""}, {"is_restricted": False}]
    kinds += [{"scan": {}}, {"scan": {"changes": True}}]
    for key in ("/app/", "/app/tree/", "/app/replaced", "/app/deleted", "/app/tree/refreshed"):
        queries = [{}, {"whole": True}, {"objects": True}]
        for revision in range(1, 30):
            queries += [{"before": revision}, {"render": [revision], "secrets": True}]
            queries += [{"then": revision, **kind} for kind in kinds]
        for query in queries:
            body = json.dumps({"key": b64(key), "api": api, "below": key.endswith("/"), **query})
            headers = {"Grpc-Metadata-Token": token}
            yield send(server, "POST", "/vard/history", body, user=user, headers=headers)[1]


@pytest.mark.parametrize("api", [2, 3])
@pytest.mark.parametrize("user", ["ann", "root"])
def test_only_root_gets_a_forgotten_value(server, api, user):
    forms = (b64("secret").encode(), b"secret")
    has_secret = any(form in each for each in responses(server, user, api) for form in forms)
    assert has_secret == (user == "root")


@pytest.mark.parametrize("api", [2, 3])
def test_a_user_sees_who_changed_a_key_and_undoes_a_recent_change(server, api):
    listed = run(server, "ann", api, "history /app/replaced").out
    assert (listed.count("root@"), "harmless" in listed, "only root" in listed) == (2, True, True)
    for key, old in (
        ("/app/replaced", None),
        ("/app/recent", "before"),
        ("/app/tree/leaf", "seen"),
    ):
        last = json.loads(run(server, "ann", api, f"--json history {key}").out.splitlines()[0])
        undone = run(server, "ann", api, f"undo -y {key}@{last['revision'] - 1}")
        assert ("only root may see" in undone.err, undone.status != 0) == (not old, not old), undone
        assert run(server, "ann", api, f"get {key}").out == f"{old or 'harmless'}\n"


async def test_exclusions_add_to_the_defaults():
    expected = {b"/jobs/", b"/registry/secrets/", b"/kubernetes.io/secrets/"}
    assert expected < set(with_default_exclusions([b"/jobs/"]))
    assert with_default_exclusions([]) == []
    async with Server(shared_loop=True, history_exclude="/jobs/") as server:
        assert expected < set(server.member.replica.key_history.buffer.excluded)
