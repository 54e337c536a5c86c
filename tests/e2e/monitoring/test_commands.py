"""What vardctl prints of the reports."""

import json
import re

import pytest

from tests.harness.clients.reports import enable_v3_auth, kubernetes_value, v2_client, v3_client
from tests.harness.clients.vardctl import run_with_environment
from vard_http._listener.fairness.queues import ClientId
from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http._vardctl.output.objects import binary_object_notice
from vard_http.embed import Server

pytestmark = pytest.mark.smoke

POD_KEY = "/registry/pods/default/web-0"
POD = kubernetes_value("Pod", "default", "web-0", b"nginx" * 400)


def vardctl(server, *arguments):
    return run_with_environment(["--endpoints", server.endpoint, *arguments], {})


@pytest.fixture(scope="module")
def filled():
    with Server(warning_unary_request_duration="1ns") as server:
        with v3_client(server) as new, v2_client(server) as old:
            new.put(POD_KEY, POD)
            new.put(b"/odd\n\x1b\xff/k", "")
            for number in range(20):
                new.put(f"/flood/{number}", "")
            old.set("/app/port", "80")
        yield server


def test_du_shows_two_levels_and_names_the_largest_objects(filled):
    lines = vardctl(filled, "du", "-n", "3").out.splitlines()
    labels = [line.split()[-1] for line in lines[1 : lines.index("")]]
    assert labels[:4] == ["/", "/registry/", "/registry/pods/", "/flood/"]
    assert labels[7:9] == ["(others)", r"/odd\n\x1b\xff/"]
    assert any(line.endswith(f"{POD_KEY}  Pod default/web-0") for line in lines)
    root = json.loads(vardctl(filled, "du", "/flood", "-o", "json").out)["root"]
    assert (root["prefix"], root["keys"], root["omitted"]["keys"]) == ("/flood/", 20, 10)


def test_top_shows_both_apis_below_the_members(filled):
    out = vardctl(filled, "top").out
    assert re.search(r"v3 +Txn +/flood/ +127\.0\.0\.1", out)
    assert re.search(r"v2 +PUT +/app/", vardctl(filled, "top", "--by", "activity").out)
    traffic = json.loads(vardctl(filled, "top", "-o", "json").out)["traffic"]
    assert "/flood/" in [row.get("prefix") for row in traffic["prefixes"]]
    assert vardctl(filled, "top", "--window", "1h").status == 1


def test_slow_shows_the_phases_and_escapes_keys(filled):
    header, *rows = vardctl(filled, "slow", "-n", "500").out.splitlines()
    assert header.split()[2:8] == ["TOOK", "QUEUE", "CONSENSUS", "DISK", "READ", "SEND"]
    assert any(r"/odd\n\x1b\xff/k" in row for row in rows)


def test_watchers_says_that_there_are_none(filled):
    assert vardctl(filled, "watchers").out == "0 watchers, 0 behind\n"


def test_status_shows_each_api(filled):
    *_, header, old, new = map(str.split, vardctl(filled, "status").out.splitlines())
    assert (header[:3], old[0], new[0], new[4]) == (["API", "REQ/S", "P99"], "v2", "v3", "2G")
    apis = json.loads(vardctl(filled, "-o", "json", "status").out)["apis"]
    assert apis["v3"]["data_bytes"] > len(POD)


def test_commands_on_keys_name_a_kubernetes_object(filled):
    assert vardctl(filled, "find", "NGINX").out == f"v3  {POD_KEY} = <Pod default/web-0>\n"
    listing = vardctl(filled, "ls", "--v3", "-l", "-r", "/registry").out
    assert listing == f"{POD_KEY}  Pod default/web-0\n"
    assert "web-0 = <Pod default/web-0>" in vardctl(filled, "tree", "--v3", "/registry").out
    node = json.loads(vardctl(filled, "-o", "json", "get", "--v3", POD_KEY).out)["node"]
    assert node["object"] == "Pod default/web-0"
    assert binary_object_notice(POD).startswith("<Pod default/web-0> 1.99K")
    piped = vardctl(filled, "get", "--v3", POD_KEY).out
    assert piped.encode(errors="surrogateescape") == POD + b"\n"


def test_commands_say_what_permissions_hide():
    with Server(bcrypt_cost=4, enable_v2=False) as server:
        enable_v3_auth(server)
        denied = vardctl(server, "du")
        assert (denied.status, "give --user" in denied.err) == (4, True)
        assert "wrong name or password" in vardctl(server, "--user", "ann:x", "slow").err
        assert "that you may read" in vardctl(server, "--user", "ann:ann", "du").err
        assert "only your own" in vardctl(server, "--user", "ann:ann", "watchers").err
        top = vardctl(server, "top")
        assert (top.status, "leader" in top.out, "give --user" in top.err) == (0, True, True)


def test_top_shows_who_is_held_back_unless_auth_forbids_it(monkeypatch):
    waiting = [(ClientId("flood\x1b[2J", "10.0.0.7"), 250.0)]  # The escape would clear the screen.
    monkeypatch.setattr(FairScheduler, "held_back", lambda _: waiting)
    with Server() as server:
        out = vardctl(server, "top").out
        assert re.search(r"Held back.*\n.*WAITING.*\n *250 +flood\S+ +10\.0\.0\.7", out)
        assert "\x1b" not in out
        enable_v3_auth(server)
        assert "10.0.0.7" not in vardctl(server, "top").out
