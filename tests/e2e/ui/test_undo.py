"""Undo in the web UI, and the values that belong to Kubernetes."""

import re
import time
from unittest import mock

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.steps import kubernetes_object, open_v3, put_v3, value_v3
from tests.harness.clients.browser import open_page
from tests.harness.samples.kube_values import pod, secret
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http import embed
from vard_http._protobuf.kubernetes import describe, is_owned
from vard_http._util import clocks
from vard_http.client import v3


def changes_in(view):
    return view.get_by_role("list", name="History").get_by_role("listitem")


@pytest.mark.ci
def test_an_undo_keeps_live_leases_and_names_the_keys_of_ended_ones(cluster, page):
    with v3.Client(cluster.leader().endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        live, ended = client.grant(3600), client.grant(3600)
        client.put("leased/live", "v", lease=live)
        client.put("leased/single", "v", lease=live)
        then = client.put("leased/ended", "v", lease=ended)
        client.delete("leased/", prefix=True)
        client.revoke(ended)
        for name, message in (("ended", "its lease has ended"), ("single", "Saved")):
            page.evaluate(f"location.hash = '#v3/leased%2F{name}'")
            view = page.locator("#keys-v3")
            expect(view.locator("h2.path")).to_have_text(f"leased/{name}")
            changes_in(view).first.click()
            view.get_by_role("button", name="Restore deleted value").click()
            expect(view.locator(".message")).to_contain_text(message)
        page.evaluate("location.hash = '#prefix/leased%2F'")
        view.get_by_role("button", name="Point in time").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Time, index or revision").fill(str(then))
        dialog.get_by_role("button", name="Show").click()
        expect(dialog).to_contain_text("leased/ended is skipped: its lease has ended")
        dialog.get_by_role("button", name="Restore everything").click()
        expect(dialog).to_have_count(0)
        leases = {kv.name: kv.lease for kv in client.range("leased/")}
        assert leases == {"leased/live": live, "leased/single": live}
        client.revoke(live)


@pytest.mark.ci
def test_a_kubernetes_object_can_be_restored_but_not_edited(cluster, page):
    key = b"/registry/pods/undo/web"
    old, new = (kubernetes_object("Pod", "undo", "web", size) for size in (200, 300))
    for value in (old, new):
        put_v3(cluster.leader(), key, value)
    view = open_v3(page, key.decode())
    expect(view.locator(".message")).to_contain_text("change it with kubectl")
    view.locator("h2.path").click()
    page.keyboard.press("e")
    expect(view.get_by_role("button", name=re.compile("Edit|rename|Save"))).to_have_count(0)
    changes_in(view).first.click()
    view.get_by_role("button", name="Undo this change").click()
    expect(view.locator(".message")).to_contain_text("Saved")
    assert value_v3(cluster.leader(), key) == old


def test_a_time_that_can_stand_for_several_states_is_not_guessed(browser):
    with embed.Server() as server, v3.Client(server.endpoint, timeout=TIMEOUT_SECONDS) as client:
        for age_seconds, value in ((7200, "good"), (24 * 3600, "bad")):
            with mock.patch.object(
                clocks, "time_ns", return_value=time.time_ns() - age_seconds * 10**9
            ):
                client.put("app/flag", value)
        with open_page(browser, server.endpoint, "/ui#prefix/app%2F") as page:
            page.locator("#keys-v3").get_by_role("button", name="Point in time").click()
            dialog = page.get_by_role("dialog")
            dialog.get_by_role("button", name="Show").click()
            expect(dialog).to_contain_text("give one of the revisions 2, 3")
            expect(dialog.get_by_role("button", name="Restore everything")).to_be_disabled()


def test_a_plan_lists_what_the_history_may_lack(page):
    script = """async ([name, gaps]) => {
      const { planUndo } = await import("/ui/undo.js");
      const plan = { writes: [], skipped: [], unknown: [], expired: [], directories: [], ...gaps };
      const api = { name, show: (key) => key, undoPlan: () => plan };
      return (await planUndo(api, "/app", { then: 1 })).omissions.join(" ");
    }"""
    text = page.evaluate(script, ["v2", {"expired": ["L2E="], "deletions_start": 7}])
    assert re.search("deleted up to 7 may be missing.* /a is left out", text)
    assert page.evaluate(script, ["v2", {"expired": [], "deletions_start": 0}]) == ""


def test_the_page_recognizes_the_same_objects_as_the_server(page):
    samples = (
        kubernetes_object("Pod", "shop", "web", 3),
        b"k8s:enc:aescbc:v1:key/1:data",
        b'{"metadata":{"name":"web","uid":"1"},"kind":"Widget","apiVersion":"a/v1"}',
        b'{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web"}}',
        b'{"kind":"fruit"}',
    )
    cases = [
        (key, sample[:length])
        for key in (b"/registry/x", b"/other/web", b"/manifest")
        for sample in samples
        for length in range(len(sample) + 1)
    ]
    script = """async (cases) => {
      const { describeObject, isOwned } = await import("/ui/kubernetes.js");
      return cases.map(([key, value]) => {
        const object = describeObject(value);
        return [object?.summary ?? null, isOwned({ key, value, object })];
      });
    }"""
    found = page.evaluate(script, [[part.decode("latin-1") for part in case] for case in cases])
    for (key, value), result in zip(cases, found, strict=True):
        stored = describe(value)
        assert result == [stored and stored.summary, is_owned(key, value)], value


def test_the_diff_of_a_pod_is_two_lines_of_yaml(cluster, page):
    key = "/registry/pods/diff/web-0"
    for value in (pod("nginx:1.29", "helm"), pod("nginx:1.29.1", "helm", "kubectl-edit")):
        put_v3(cluster.leader(), key.encode(), value)
    view = open_v3(page, key)
    expect(view.get_by_label("Object", exact=True)).to_contain_text("- image: nginx:1.29.1")
    expect(changes_in(view).locator(".by")).to_have_text(["kubectl-edit", "helm"])
    changes_in(view).first.click()
    changed = view.get_by_label("Difference").locator(".removed, .added")
    expect(changed).to_have_text(["- - image: nginx:1.29", "+ - image: nginx:1.29.1"])


def test_a_secret_is_masked_until_it_is_revealed(cluster, page):
    key = "/registry/secrets/diff/database"
    for password in ("hunter1", "hunter2"):
        put_v3(cluster.leader(), key.encode(), secret(password))
    view = open_v3(page, key)
    changes_in(view).first.click()
    panes = (view.get_by_label("Object", exact=True), view.get_by_label("Difference"))
    for text, button in (("'***", "Reveal secrets"), ("aHVudGVyMg==", "Hide"), ("'***", "Show")):
        for pane in panes:
            expect(pane).to_contain_text(f"password: {text}")
        view.get_by_role("button", name=button, exact=True).click()
