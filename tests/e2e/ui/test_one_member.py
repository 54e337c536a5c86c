"""Uses the web UI under client certificates, where the browser reaches only one member."""

from contextlib import ExitStack

from playwright.sync_api import expect

from tests.e2e.ui.steps import expect_user
from tests.harness.clients.browser import failed_checks, open_page
from tests.harness.clients.v3 import enable_auth, put
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority


def test_the_opened_member_serves_everything_to_the_certificates_user(browser, tmp_path):
    servers, clients = Authority(tmp_path, "servers"), Authority(tmp_path, "clients")
    # With two CAs, no member has a certificate for the client port of another.
    flags = servers.client_flags(servers.issue("member", "127.0.0.1"))
    flags += [f"--trusted-ca-file={clients.ca_file}", "--client-cert-auth", "--bcrypt-cost=4"]
    with ExitStack() as stack, running_cluster("vard", 3) as cluster:
        put(cluster.leader(), "a", "visible")
        put(cluster.leader(), "only-for-root", "x")
        enable_auth(cluster.leader())
        urls = {}
        for server in cluster.servers:
            lease = lease_port()
            stack.callback(lease.release)
            url = urls[server] = f"https://127.0.0.1:{lease.port}"
            listen = f"--listen-client-urls={server.endpoint.client_url},{url}"
            server.extra_flags += (*flags, listen, f"--advertise-client-urls={url}")
            server.restart()
        home, other = cluster.followers()
        pair = clients.issue("u")
        identity = {"origin": urls[home], "certPath": pair.cert_file, "keyPath": pair.key_file}
        options = {"client_certificates": [identity], "ignore_https_errors": True}
        with open_page(browser, urls[home], **options) as page:
            expect(page.locator(".members .state.follower")).to_have_count(2)
            expect(page.locator(".members .state.leader")).to_have_count(1)
            expect(failed_checks(page)).to_have_text(["backup"])  # A deployment should have them.
            expect(page.locator(".tiles.of-v3")).to_be_visible()
            expect(page.locator(".tiles.of-v2")).to_be_hidden()

            expect(page.locator("#sign-in")).to_have_text("u")
            page.click("#tab-keys")
            keys = page.locator("#keys-v3")
            expect(keys.get_by_role("treeitem")).to_have_count(1)
            expect(keys).not_to_contain_text("only-for-root")

            page.click("#sign-in")
            page.fill("#password", "root")
            page.keyboard.press("Enter")
            expect_user(page, "root")
            page.reload()
            expect(keys).to_contain_text("only-for-root")

            page.click("#tab-cluster")
            page.get_by_label(f"Make leader: {other.endpoint.name}").click()
            page.get_by_role("button", name="Move leader").click()
            expect(page.locator("#notices")).to_contain_text("done")
            assert cluster.leader() is other

            page.click("#sign-in")
            page.get_by_role("button", name="Sign out").click()
            expect_user(page, "u")
            assert page.evaluate("sessionStorage.length") == 0
