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
