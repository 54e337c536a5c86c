"""Three real members for all tests of the page, and a browser for each module."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.harness.cluster import Cluster, running_cluster
from tests.ui.browser import TIMEOUT_MS, open_page, running_browser

expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """For one module alone: while it is there no test may have an event loop of its own."""
    with running_browser() as running:
        yield running


@pytest.fixture(scope="package")
def cluster() -> Iterator[Cluster]:
    """Who stops members starts them again."""
    with running_cluster("vard", 3) as running:
        yield running


@pytest.fixture
def page(cluster: Cluster, browser: Browser) -> Iterator[Page]:
    """The page of a follower, which shows the others by their own word."""
    with open_page(browser, cluster.followers()[0].endpoint.client_url) as page:
        yield page
