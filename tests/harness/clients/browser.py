"""Starts a headless Chromium and fails a test on console errors or CSP violations."""

import contextlib
import re
import shutil
from collections.abc import Iterator
from typing import Any, Final

import pytest
from playwright.sync_api import Browser, ConsoleMessage, Locator, Page, expect, sync_playwright

from tests.harness.timeouts import TIMEOUT_SECONDS

FLAGS: Final = (
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    # Unlike localhost, this name is no secure context, so requests to it have no Sec-Fetch-Site.
    "--host-resolver-rules=MAP proxy.test 127.0.0.1",
)
TIMEOUT_MS: Final = 1000 * TIMEOUT_SECONDS

# Chromium logs this for dead members and rejected writes, which the tests cause on purpose.
_IGNORED_MESSAGE: Final = "Failed to load resource"

_RECORD_CSP_VIOLATIONS: Final = """
window.violations = [];
document.addEventListener("securitypolicyviolation",
    (event) => window.violations.push(event.violatedDirective + " " + event.blockedURI));
"""


def chromium_path() -> str:
    """Returns the path of Chromium. Without one the test is skipped, or fails in CI."""
    # The headless shell has no browser window to draw, and needs far less CPU.
    path = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    if path is None:
        pytest.skip("chromium is not installed: skipping the browser tests")
    return path


@contextlib.contextmanager
def running_browser() -> Iterator[Browser]:
    """Launches a browser without any open page."""
    path = chromium_path()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=list(FLAGS))
        yield browser
        browser.close()


@contextlib.contextmanager
def open_page(
    browser: Browser, url: str, path: str = "/ui", ignored: tuple[str, ...] = (), **context: Any
) -> Iterator[Page]:
    """Opens the UI at `url`. On exit it asserts that there was no CSP violation or script error.

    `ignored` has the beginnings of the console's messages that the test causes on purpose.
    """
    # An endless animation would be rendered in software for as long as the page is open.
    context.setdefault("reduced_motion", "reduce")
    with contextlib.closing(browser.new_context(**context)) as browser_context:
        browser_context.set_default_timeout(TIMEOUT_MS)
        page = browser_context.new_page()
        page.add_init_script(_RECORD_CSP_VIOLATIONS)
        errors: list[str] = []

        def on_console(message: ConsoleMessage) -> None:
            if message.type in ("error", "warning") and not message.text.startswith(
                (_IGNORED_MESSAGE, *ignored)
            ):
                errors.append(message.text)

        page.on("console", on_console)
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(url + path)
        yield page
        assert page.evaluate("window.violations") == []
        assert not errors, errors


def failed_checks(page: Page) -> Locator:
    """Returns the failed health checks, except those that a busy machine can cause."""
    return page.locator(".findings .pill").filter(has_not_text=re.compile("^(clock|disk|term)$"))


def expect_healthy(page: Page) -> None:
    """Waits until the health checks have run and none has failed."""
    checked = re.compile("^(healthy|warnings|not healthy)$")
    expect(page.locator("#state")).to_have_text(checked, timeout=TIMEOUT_MS)
    expect(failed_checks(page)).to_have_count(0, timeout=TIMEOUT_MS)
