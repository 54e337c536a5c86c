"""After an undo, every key in scope is as it was, or is listed with the reason."""

import random
import re

import pytest

from tests.harness.clients.reports import kubernetes_value

IN_SCOPE = ("/app/", "/app/a", "/app/b", "/app/b/c", "/app/d")
KEYS = (*IN_SCOPE, "/apple", "/app0")


def state_of(client):
    stored = {kv.name: (kv.value, kv.lease) for kv in client.range("")}
    return {key: stored.get(key) for key in KEYS}


def write_at_random(client, rng, leases):
    for _ in range(14):
        key = rng.choice(KEYS)
        match rng.choice(("put", "put", "put", "delete", "revoke")):
            case "put":
                client.put(key, rng.choice(("", "1", "2")), lease=rng.choice((0, 0, *leases)))
            case "delete":
                client.delete(key)
            case "revoke":
                client.revoke(leases.pop(rng.randrange(len(leases))))
                leases.append(client.grant(3600))
    return client.put("clock", "")


@pytest.mark.parametrize("seed", range(15))
def test_every_key_is_as_it_was_or_is_listed(vardctl, client, seed):
    rng = random.Random(seed)
    leases = [client.grant(3600) for _ in range(3)]
    revision = write_at_random(client, rng, leases)
    then = state_of(client)
    write_at_random(client, rng, leases)
    before = state_of(client)

    result = vardctl(f"undo --v3 --yes /app@{revision}")

    assert result.status == 0, result
    skipped = dict(re.findall(r"(?m)^(\S+): skipped, because (.*)", result.err))
    restored = set(IN_SCOPE) - skipped.keys()
    assert state_of(client) == before | {key: then[key] for key in restored}
    for key, reason in skipped.items():
        if "has ended" in reason:
            assert then[key][1] not in (0, *leases)
        else:
            assert before[key][1] in leases


@pytest.mark.ci
def test_the_undo_of_a_key_leaves_the_keys_below_it(vardctl, client):
    revision = client.put("/app", "1")
    client.delete("/app")
    client.put("/app/new", "2")
    for _ in range(2):
        assert "/app/: left out" in vardctl(f"undo --v3 --yes /app@{revision}").err
        assert [kv.value for kv in client.range("")] == [b"1", b"2"]


@pytest.mark.ci
def test_an_undo_leaves_a_lock_with_its_holder(vardctl, client):
    crashed, unlocked, holder = (client.grant(3600) for _ in range(3))
    client.put(f"lock/{crashed:x}", "", lease=crashed)
    revision = client.put(f"lock/{unlocked:x}", "", lease=unlocked)
    client.revoke(crashed)
    client.delete(f"lock/{unlocked:x}")
    client.put(f"lock/{holder:x}", "", lease=holder)
    assert vardctl(f"undo --v3 --yes lock/@{revision}").err.count("skipped, because") == 3
    assert [kv.lease for kv in client.range("")] == [holder]


def test_an_expired_key_is_restored_on_request(vardctl, client):
    lease = client.grant(3600)
    revision = client.put("k", "v", lease=lease)
    client.revoke(lease)
    assert vardctl(f"undo --v3 --yes --ignore-leases k@{revision}").status == 0
    assert client.get("k")[:3] == (b"k", b"v", 0)


def test_an_undo_without_effect_says_so(vardctl, client):
    assert "Nothing to undo" in vardctl(f"undo --v3 typo@{client.put('k', 'v')}").err


@pytest.mark.ci
def test_a_kubernetes_object_is_not_edited_as_text(vardctl, client):
    revision = client.put("pod", kubernetes_value("Pod", "shop", "web", b"nginx:1.29"))
    result = vardctl("edit --v3 pod", EDITOR="sed -i s/1.29/1.29.1/")
    assert "kubectl edit" in result.err
    assert (result.status, client.get("pod").revision) == (4, revision)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("flag", "key", "selected"),
    [("--prefix", "app", ["app", "app-x", "app/a", "apple"]), ("-r", "app", ["app", "app/a"])],
)
def test_a_flag_selects_what_it_has_deleted(vardctl, client, server, flag, key, selected):
    names = ["ap", "app", "app-x", "app/a", "apple"]
    for name in names:
        revision = client.put(name, "1")
    client.delete("ap")
    vardctl(f"rm --v3 {flag} {key}")

    assert f"add {flag}" in vardctl(f"diff --v3 {key}@{revision}").err
    diff = vardctl(f"diff --v3 {flag} {key}@{revision}")
    assert (re.findall(r"--- (\S+)@", diff.out), diff.err) == (selected, "")
    if server.kind == "vard":
        assert f"add {flag}" in vardctl(f"history --v3 -n 1 {key}").err
        listed = vardctl(f"history --v3 -n 1 {flag} {key}").out
        assert listed.endswith(f"app and {len(selected) - 1} more\n")
    assert vardctl(f"undo --v3 --yes {flag} {key}@{revision}").status == 0
    assert [kv.name for kv in client.range("")] == names[1:]


def test_a_prefix_that_is_no_directory_names_its_flag(vardctl, client, server):
    revision = client.put("session:1", "1")
    client.put("session:2", "1")
    client.delete("session:1")
    assert "add --prefix" in vardctl(f"undo --v3 --yes session:@{revision}").err
    result = vardctl(f"undo --v3 --yes --prefix session:@{revision}")
    assert "The present state is --prefix session:@" in result.err or server.kind == "etcd"
    assert [kv.name for kv in client.range("")] == ["session:1"]
    for command in ("undo", "diff", "history"):
        assert "needs the v3 API" in vardctl(f"{command} --v2 --prefix session:@1").err
