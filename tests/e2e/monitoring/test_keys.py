"""The reports about v3's keys: usage, search and Kubernetes objects."""

import pytest

from tests.harness.clients.reports import (
    b64,
    enable_v3_auth,
    kubernetes_value,
    report,
    send,
    unb64,
    v3_client,
)
from tests.harness.waiting import wait_until
from vard_http._monitoring.reports import changes as changes_module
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
        found = report(server, "locks", user="root", limit=1)
        assert (len(found["leases"]), found["lease_count"], found["lock_count"]) == (1, 4, 3)
        changes = report(server, "changes", user="ann")["changes"]
        assert [unb64(each["key"]) for each in changes] == [f"/ann/job/{own:x}", "/ann/kept"]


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
