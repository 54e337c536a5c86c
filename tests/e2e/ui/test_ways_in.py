"""The page works over TLS with a client certificate, and behind a proxy that removes a prefix."""

import re

import pytest
from playwright.sync_api import expect

from tests.e2e.ui.keys_view import KeysView
from tests.e2e.ui.model import add_users
from tests.e2e.ui.steps import contend, expect_user, open_events, records, sign_in
from tests.harness.clients.browser import open_page
from tests.harness.proxy import Proxy
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, SecureServer


class PrefixProxy(Proxy):
    """Serves a member below /etcd/, like nginx with `proxy_pass http://member/`.

    `strays` has the paths that the browser has requested outside of it.
    """

    def __init__(self, target_port):
        super().__init__(target_port)
        self.strays = []

    async def forward(self, connection, writer, data):
        line = re.match(rb"([A-Z]+) (/etcd)?(/\S*) HTTP/1.1\r\n", data)
        if line and line[2]:
            data = data.replace(b"/etcd", b"", 1)
        elif line:
            self.strays.append(line[3])
        await super().forward(connection, writer, data)


class PortRemovingProxy(Proxy):
    """Sends the Host header without its port, like nginx with `proxy_set_header Host $host`."""

    async def forward(self, connection, writer, data):
        data = re.sub(rb"\r\nHost: proxy.test:\d+", b"\r\nHost: proxy.test", data)
        await super().forward(connection, writer, data)


def use_every_view(page, apis):
    """Writes a key in each API, and finds it in the other views. A lock must be held."""
    open_events(page)
    for api in apis:
        view = KeysView(page, api)
        view.open(b"/ann/none")
        view.create(b"/ann/key", b"typed")
        view.append("!")
        expect(view.root.locator(".revisions li")).to_have_count(2)
    page.click("#tab-events")
    expect(page.locator(".events tbody tr").filter(has_text="typed!")).to_have_count(len(apis))
    page.click("#tab-locks")
    expect(records(page, "Locks")).to_have_text([re.compile("^/ann/lockholds")])
    page.click("#tab-storage")
    expect(records(page, "Largest keys").filter(has_text="/ann/key")).to_have_count(1)


def test_the_user_of_a_client_certificate_uses_the_page_over_tls(browser, tmp_path):
    ca = Authority(tmp_path)
    flags = [*ca.client_flags(ca.issue("member")), f"--trusted-ca-file={ca.ca_file}"]
    with SecureServer([*flags, "--client-cert-auth", "--bcrypt-cost=4"]) as server:
        server.start()
        for name in (b"/ann/lock", b"/bob/lock"):
            contend(server, name)
        add_users(server)
        url, pair = f"https://127.0.0.1:{server.tls_port}", ca.issue("ann")
        identity = {"origin": url, "certPath": pair.cert_file, "keyPath": pair.key_file}
        options = {"client_certificates": [identity], "ignore_https_errors": True}
        with open_page(browser, url, **options) as page:
            expect_user(page, "ann")
            use_every_view(page, (2, 3))


@pytest.mark.parametrize("path", ["/etcd/", "/etcd/ui/"])
def test_the_page_stays_below_the_prefix_of_a_proxy(browser, path):
    with start_server("vard", ["--bcrypt-cost=4"]) as server, PrefixProxy(server.port) as proxy:
        contend(server, b"/ann/lock")
        add_users(server)
        with open_page(browser, proxy.url, path) as page:
            sign_in(page, "ann")
            use_every_view(page, (2, 3))
    assert proxy.strays == []


def test_the_page_writes_through_a_proxy_that_removes_the_port(browser):
    flags = ["--bcrypt-cost=4", "--host-whitelist=proxy.test"]
    with start_server("vard", flags) as server, PortRemovingProxy(server.port) as proxy:
        contend(server, b"/ann/lock")
        add_users(server)
        with open_page(browser, f"http://proxy.test:{proxy.port}") as page:
            sign_in(page, "ann")
            use_every_view(page, (2, 3))
