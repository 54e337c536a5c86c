"""What the web UI shows during partitions and elections."""

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, expect

from tests.harness.clients.browser import expect_healthy, open_page
from tests.harness.servers.dev import Dev, running

FLAGS = ("--election-timeout", "2000", "--heartbeat-interval", "100")

RECORD_STATES = """() => {
    const state = document.getElementById("state");
    window.states = [];
    new MutationObserver(() => window.states.push(state.textContent))
        .observe(state, { childList: true, characterData: true, subtree: true });
}"""


@pytest.fixture(scope="module")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dev]:
    with running(tmp_path_factory.mktemp("faults"), ["--nodes", "3"], FLAGS) as dev:
        yield dev


@pytest.fixture(scope="module")
def urls(dev: Dev) -> dict[int, str]:
    return {node: url for node, (url, _) in dev.members().items()}


def test_a_partitioned_member_is_unhealthy_although_it_responds(
    dev: Dev, urls: dict[int, str], browser: Browser
) -> None:
    leader = dev.leader()
    served, lost = (node for node in urls if node != leader)
    with open_page(browser, urls[served]) as page:
        expect_healthy(page)
        dev.send(f"partition {lost}")
        expect(page.locator("#state")).to_have_text("not healthy")
        findings = page.locator(".findings")
        expect(findings).to_contain_text(f"node{lost}: follows no leader instead of node{leader}")
        expect(findings).to_contain_text("Check the network between the two members' peer URLs")
        dev.send(f"heal {lost}")
        expect_healthy(page)


def test_an_election_is_shown_and_browser_downtime_is_not_counted_as_leaderless(
    dev: Dev, urls: dict[int, str], browser: Browser
) -> None:
    leader = dev.leader()
    served = next(node for node in urls if node != leader)
    with open_page(browser, urls[served]) as page:
        expect_healthy(page)
        page.context.set_offline(True)
        expect(page.locator("#state")).to_have_text("not connected")
        page.wait_for_timeout(6000)  # an outage that is longer than a typical election
        page.context.set_offline(False)
        back_online = time.monotonic()
        expect_healthy(page)
        page.evaluate(RECORD_STATES)
        dev.send("kill leader")
        latest = page.locator(".log li").first
        expect(latest).to_contain_text(
            re.compile(r"leads term \d+, after [\d.]+ s without a leader")
        )
        pause = re.search(r"after ([\d.]+) s", latest.inner_text())
        assert pause is not None
        # The cluster had a leader after the browser's outage, so the pause cannot include it.
        assert 1 < float(pause[1]) < time.monotonic() - back_online
        assert "no leader" in page.evaluate("window.states")
