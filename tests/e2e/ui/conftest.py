"""Fixtures that provide one shared three-member cluster, and a browser for each test module."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.e2e.ui.steps import put
from tests.harness.clients.browser import TIMEOUT_MS, open_page, running_browser
from tests.harness.servers.cluster import Cluster, running_cluster

expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Starts a browser per module, because Playwright's event loop would break async tests."""
    with running_browser() as running:
        yield running


@pytest.fixture(scope="package")
def cluster() -> Iterator[Cluster]:
    """Starts the cluster that all tests share. A test that stops a member must restart it."""
    with running_cluster("vard", 3) as running:
        put(running.leader(), "/_used", "")  # The UI then opens on v2, whichever test ran before.
        yield running


@pytest.fixture
def page(cluster: Cluster, browser: Browser) -> Iterator[Page]:
    """Opens the UI on a follower, so that the leader's data comes from another member."""
    with open_page(browser, cluster.followers()[0].endpoint.client_url) as page:
        yield page
