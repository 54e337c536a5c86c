"""The reports about keys: usage, search, locks and Kubernetes objects."""

import asyncio
import functools
import json
import random

import pytest

from tests.harness.clients.reports import (
    b64,
    enable_v2_auth,
    enable_v3_auth,
    kubernetes_value,
    report,
    send,
    unb64,
    v2_client,
    v3_client,
)
from tests.harness.waiting import wait_until
from vard_http._monitoring.reports import changes as changes_module
from vard_http._monitoring.reports import endpoints, holders, v2_usage
from vard_http._statemachine.v2 import Store
from vard_http.embed import Server

pytestmark = pytest.mark.smoke

POD = kubernetes_value("Pod", "default", "web-0", b"image: NGINX" * 100)


def test_usage_separates_live_bytes_old_revisions_and_history(server):
    with v3_client(server) as client:
        client.put("/registry/pods/default/web-0", POD)
        for _ in range(5):
            client.put("/app/hot", "v" * 1000)
        client.put("/app/gone", "v" * 100)
        client.delete("/app/gone")
        usage = report(server, "usage", prefix=b64("/"))
        app, registry = usage["root"]["children"]
        assert (unb64(app["prefix"]), app["keys"], app["old_revisions"]) == ("/app/", 1, 6)
        assert (unb64(registry["prefix"]), registry["old_bytes"]) == ("/registry/", 0)
        assert usage["root"]["bytes"] + usage["root"]["old_bytes"] == usage["size"]
        assert unb64(usage["largest"][0]["key"]) == "/app/hot"
        assert usage["largest"][1]["object"]["summary"] == "Pod default/web-0"

        client.compact(client.put("/other", ""))
    wait_until(lambda: report(server, "usage")["size"] < usage["size"])
    after = report(server, "usage", prefix=b64("/app/"))["root"]
    assert (after["bytes"], after["old_bytes"]) == (app["bytes"], 0)
    assert after["history_bytes"] == app["old_bytes"]


def test_a_search_pages_through_keys_and_values(server):
    with v3_client(server) as client:
        for key, value in (("a/Nginx", "1"), ("b", POD), ("c", "ÄRGER"), ("d/nginx", "2")):
            client.put(key, value)
    first = report(server, "search", text="nginx", values=True, limit=2)
    assert [(unb64(m["key"]), m["in"]) for m in first["matches"]] == [
        ("a/Nginx", "key"),
        ("b", "value"),
    ]
    assert first["matches"][1]["object"]["kind"] == "Pod"
    rest = report(server, "search", text="nginx", values=True, after=first["after"])
    assert ([unb64(match["key"]) for match in rest["matches"]], rest["after"]) == (
        ["d/nginx"],
        None,
    )
    assert len(report(server, "search", text="nginx")["matches"]) == 2
    assert len(report(server, "search", text="nginx", prefix=b64("d/"))["matches"]) == 1
    assert len(report(server, "search", text="ärger", values=True)["matches"]) == 1


def test_reports_cover_only_the_keys_that_the_caller_may_read():
    with Server(bcrypt_cost=4) as server:
        with v3_client(server) as client:
            for key in ("/ann/pod", "/ann0", "/bob/pod"):
                client.put(key, POD)
        enable_v3_auth(server)
        usage = report(server, "usage", user="ann", depth=2)
        assert (usage["partial"], usage["root"]["keys"]) == (True, 1)
        assert [unb64(large["key"]) for large in usage["largest"]] == ["/ann/pod"]
        assert not report(server, "usage", user="ann", prefix=b64("/ann/"))["partial"]
        assert report(server, "usage", user="root")["root"]["keys"] == 3
        matches = report(server, "search", user="ann", text="nginx", values=True)["matches"]
        assert [unb64(match["key"]) for match in matches] == ["/ann/pod"]
        keys = [b64(key) for key in ("/ann/pod", "/ann0", "/ann/missing", "/a")]
        objects = report(server, "describe", user="ann", keys=keys)["objects"]
        assert [each and each["name"] for each in objects] == ["web-0", None, None, None]
        assert send(server, "POST", "/vard/usage")[0] == 401


def test_locks_and_changes_name_only_what_the_caller_may_read():
    with Server(bcrypt_cost=4) as server:
        with v3_client(server) as client:
            own, shared, foreign, _empty = (client.grant(600) for _ in range(4))
            for key, lease in (
                (f"/ann/job/{own:x}", own),
                ("/ann/kept", shared),
                (f"/bob/shared/{shared:x}", shared),
                (f"/bob/job/{foreign:x}", foreign),
            ):
                client.put(key, "1", lease=lease)
        enable_v3_auth(server)
        found = report(server, "locks", user="ann")
        assert [unb64(name) for name in found["locks"]] == ["/ann/job"]
        assert (set(found["leases"]), found["partial"]) == ({str(own), str(shared)}, True)
        for text in ("/bob/", f"{foreign:x}"):
            assert report(server, "locks", user="ann", contains=b64(text))["lease_count"] == 0
        assert "/bob" not in str([unb64(key) for each in found["details"] for key in each["keys"]])
        assert {each["id"]: each["partial"] for each in found["details"]} == {
            str(own): False,
            str(shared): True,
        }
        assert (len(found["queues"]), set(found["times"])) == (1, set(found["leases"]))
        found = report(server, "locks", user="root", limit=1)
        assert (len(found["leases"]), found["lease_count"], found["lock_count"]) == (1, 4, 3)
        changes = report(server, "changes", user="ann")["changes"]
        assert [unb64(each["key"]) for each in changes] == [f"/ann/job/{own:x}", "/ann/kept"]


def test_one_report_has_the_queue_of_a_lock_and_the_times_of_its_leases(server, monkeypatch):
    with v3_client(server) as client:
        first, second, third = (client.grant(600) for _ in range(3))
        for lease in (first, third, second):
            client.put(f"job/{lease:x}", f"{lease}", lease=lease)
        client.revoke(first)
    found = report(server, "locks")
    (queue,) = found["queues"]
    holder, waiter = queue["contenders"]
    assert (queue["count"], holder["lease"], unb64(waiter["value"])) == (2, str(third), str(second))
    assert holder["since"] >= waiter["since"] > 0  # It has held the lock since the handover.
    assert "127.0.0.1" in holder["by"]
    assert [(each["left"] > 0, each["granted"]) for each in found["times"].values()] == [
        (True, 600)
    ] * 2
    monkeypatch.setattr(holders, "MAX_LIST_BYTES", 1)
    found = report(server, "locks")
    assert (len(found["queues"][0]["contenders"]), len(found["details"])) == (1, 1)


def after_the_first_slice(monkeypatch, change):
    """Lets `change` run while the next report waits between two slices."""
    run = endpoints._run_with_pauses

    async def interrupted(slices):
        next(slices, None)
        await asyncio.to_thread(change)
        await run(slices)

    monkeypatch.setattr(endpoints, "_run_with_pauses", interrupted)


def test_the_queue_of_a_lock_is_of_one_revision(server, monkeypatch):
    with v3_client(server) as client:
        a, b, c, d = sorted((client.grant(600) for _ in range(4)), key="{:x}".format)

        def join(*leases):
            for lease in leases:
                client.put(f"job/{lease:x}", "", lease=lease)

        def replace_contenders():
            client.revoke(b)
            client.revoke(c)
            join(a, d)  # The scan has passed the new holder's key, but not its waiter's.
            send(server, "POST", "/v3/kv/compaction", json.dumps({"revision": 7}))

        join(b, c)
        monkeypatch.setattr(holders, "_KEYS_PER_SLICE", 1)
        after_the_first_slice(monkeypatch, replace_contenders)
        (queue,) = report(server, "locks")["queues"]
    assert ([int(each["lease"]) for each in queue["contenders"]], queue["count"]) == ([b, c], 2)


@pytest.mark.parametrize("enable_auth", [enable_v2_auth, enable_v3_auth])
def test_a_report_is_refused_if_auth_is_enabled_during_its_scan(monkeypatch, enable_auth):
    with Server(bcrypt_cost=4) as server:
        after_the_first_slice(monkeypatch, lambda: enable_auth(server))
        assert send(server, "POST", "/vard/locks", "{}")[0] == 401


@pytest.mark.parametrize("id", [0x4EB91B3D4F4764D, -0xABCDEF])
def test_a_lease_is_found_by_each_spelling_of_its_id(server, id):
    for each in (id, 7):
        assert (
            send(server, "POST", "/v3/lease/grant", json.dumps({"ID": each, "TTL": 600}))[0] == 200
        )
    unsigned = id % 2**64
    for text in (f"{id:016x}", f"{id:x}", f"{unsigned:016X}", f"{unsigned:#x}", str(id)):
        assert report(server, "locks", contains=b64(text))["leases"] == [str(id)], text


def test_v2s_usage_adds_up_in_any_directory(server, monkeypatch):
    monkeypatch.setattr(v2_usage, "SLICE_BYTES", 1000)
    rng = random.Random(0)
    sizes = {}
    with v2_client(server) as client:
        for number in range(40):
            names = rng.choices(["a", "ab", "_h"], k=rng.randint(0, 4))
            key = "/".join(["", *names, f"k{number}"])
            client.set(key, "x" * number)
            sizes[key] = len(key) + number

    def check(node, depth):
        prefix = unb64(node["prefix"])
        is_key = node["is_key"]
        own = [
            n
            for key, n in sizes.items()
            if key == prefix or (not is_key and key.startswith(prefix))
        ]
        assert (node["keys"], node["bytes"]) == (len(own), sum(own)), prefix
        parts = [*node["children"], *filter(None, [node["omitted"]])]
        assert sum(part["bytes"] for part in parts) == (sum(own) if depth and not is_key else 0)
        for child in node["children"]:
            check(child, depth - 1)

    for prefix in ("", "/a", "a/", "/_h", "/missing", key):
        check(report(server, "v2-usage", prefix=b64(prefix), depth=2, limit=3)["root"], 2)
    largest = report(server, "v2-usage", largest=3)["largest"]
    assert [each["bytes"] for each in largest] == sorted(sizes.values(), reverse=True)[:3]


def test_v2s_usage_counts_only_what_the_caller_may_list():
    with Server(bcrypt_cost=4) as server:
        with v2_client(server) as client:
            for key in ("/ann/a", "/ann/_secret", "/anna/b", "/bob/c"):
                client.set(key, "v")
        enable_v2_auth(server)
        for grant in (
            {"revoke": {"kv": {"read": ["/*"]}}},
            {"grant": {"kv": {"read": ["/ann/*"]}}},
        ):
            body = json.dumps({"role": "guest", **grant})
            assert send(server, "PUT", "/v2/auth/roles/guest", body, user="root")[0] == 200

        def measure(user, prefix):
            found = report(server, "v2-usage", user=user, prefix=b64(prefix))
            return found["root"]["keys"], found["partial"], found["restricted"]

        assert measure("root", "/") == (4, False, False)
        assert measure("ann", "/") == (1, True, True)
        assert measure("ann", "/ann") == (1, True, False)
        for prefix in ("/bob", "/bob/c", "/ann/../bob", "/missing"):
            assert (
                send(
                    server,
                    "POST",
                    "/vard/v2-usage",
                    json.dumps({"prefix": b64(prefix)}),
                    user="ann",
                )[0]
                == 401
            )


@pytest.mark.ci
def test_v2s_usage_is_authorized_for_the_state_that_it_measures(monkeypatch):
    """The permission /ann/* covers a directory /ann, but not a key that exists for a moment."""
    with Server(bcrypt_cost=4) as server, monkeypatch.context() as patch:
        with v2_client(server) as client:
            client.set("/ann", "secret")
            patch.setattr(Store, "freeze", functools.cache(Store.freeze))
            assert report(server, "v2-usage")["root"]["keys"] == 1
            client.delete("/ann")
        enable_v2_auth(server)
        grant = json.dumps({"role": "guest", "revoke": {"kv": {"read": ["/*"]}}})
        assert send(server, "PUT", "/v2/auth/roles/guest", grant, user="root")[0] == 200
        grant = json.dumps({"role": "guest", "grant": {"kv": {"read": ["/ann/*"]}}})
        assert send(server, "PUT", "/v2/auth/roles/guest", grant, user="root")[0] == 200
        assert report(server, "v2-usage", user="ann", prefix=b64("/ann"))["root"]["keys"] == 0


def test_changes_come_in_pages_and_say_what_they_miss(server, monkeypatch):
    monkeypatch.setattr(changes_module, "PAGE_BYTES", 1)
    monkeypatch.setattr(changes_module, "MAX_CHANGES", 4)

    def page(after):
        found = report(server, "changes", after=after)
        values = [unb64(each["value"]) for each in found["changes"]]
        return values, found["revision"], found["more"], found["missed"]

    with v3_client(server) as client:
        first, second, third = (client.put(f"paged/{name}", name) for name in "aab")
        client.delete("paged/", prefix=True)
        assert page(first - 1) == (["a"], second, True, True)
        assert page(second) == (["b"], third, True, False)
        assert page(third) == ([None, None], third + 1, False, False)
        assert page(third + 9) == ([], third + 9, False, False)
        client.compact(third)
        assert page(first) == ([None, None], third + 1, False, True)
