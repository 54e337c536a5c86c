"""Types docs/start/deploy.md, from "Create certificates" on, in network namespaces."""

import json
import shutil
import socket
import ssl
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.harness.clients.browser import FLAGS, TIMEOUT_MS
from tests.harness.servers.deployment import command_blocks
from tests.harness.servers.namespaces import needs_namespaces
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.release.packaging.machines import Machines

PROGRAMS = ("chromium", "curl", "etcdctl", "pk12util", "systemd-sysusers")
pytestmark = [
    needs_namespaces,
    pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason=f"needs {PROGRAMS}"),
]

HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
AS_ADMIN = ". site/admin/env\n"
AS_SHOP = ". site/shop/env\n"


def steps(heading):
    return "".join(command_blocks("start/deploy.md", heading))


def test_the_manual_leads_to_a_secure_cluster_that_can_be_renewed_and_grown(tmp_path):
    with Machines(tmp_path) as machines:
        for host in (*HOSTS, "10.0.0.4"):
            machines.add(host)
        machines.type(steps("Create certificates") + steps("Start the members"))
        wait_until_ready(machines, *HOSTS)
        machines.type(steps("Connect") + steps("Enable authentication"), stdin="secret\n")
        check_permissions(machines)
        renew_under_load(machines)
        open_the_web_ui(machines)
        machines.type(AS_ADMIN + steps("Add a member"))
        wait_until_ready(machines, "10.0.0.4")
        members = machines.type(AS_ADMIN + "ETCDCTL_ENDPOINTS=10.0.0.4:2379 etcdctl member list")
        assert "started, node4, https://10.0.0.4:2380, https://10.0.0.4:2379, false" in members


def wait_until_ready(machines, *hosts):
    retry = f"--retry {TIMEOUT_SECONDS:.0f} --retry-delay 1 --retry-all-errors"
    for host in hosts:
        machines.type(f"curl -sSf {retry} http://{host}:2381/readyz")


def check_permissions(machines):
    assert (
        machines.type(AS_ADMIN + "etcdctl put /motto hello; vardctl get --v3 /motto")
        == "OK\nhello\n"
    )
    assert "permission denied" in machines.type(AS_SHOP + "! etcdctl get /motto 2>&1")
    curl = "curl -s --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY"
    for client in (AS_SHOP, "vard-http issue stranger; . site/stranger/env\n"):
        response = machines.type(f"{client}{curl} https://10.0.0.1:2379/v2/keys/")
        assert "Insufficient credentials" in response


def strict_context(folder, ca, name):
    context = ssl.create_default_context(cafile=folder / f"{ca}.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_cert_chain(folder / f"{name}.pem", folder / f"{name}-key.pem")
    return context


def served_certificates(site):
    contexts = {
        2379: strict_context(site / "admin", "ca", "admin"),
        2380: strict_context(site / "node1", "peer-ca", "node1-peer"),
    }
    for host in HOSTS:
        for port, context in contexts.items():
            connection = socket.create_connection((host, port))
            with context.wrap_socket(connection, server_hostname=host) as secured:
                yield secured.getpeercert(binary_form=True)


def renew_under_load(machines):
    """Each request has a new connection and one member, so that no failover hides a failure."""
    site = machines.directory / "site"
    old_files = strict_context(site / "shop", "ca", "shop")
    is_renewed = threading.Event()

    def put_v2(host):
        request = urllib.request.Request(f"https://{host}:2379/v2/keys/shop/k", method="PUT")
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=old_files))
        urllib.request.build_opener(*handlers).open(request).close()

    def put_v3(host):
        machines.type(f"{AS_SHOP}ETCDCTL_ENDPOINTS=https://{host}:2379 etcdctl put /shop/k v")

    def load(put):
        is_last_round = False
        while not is_last_round:
            is_last_round = is_renewed.wait(0.02)
            for host in HOSTS:
                put(host)

    with machines.operator.entered(), ThreadPoolExecutor() as pool:
        before = set(served_certificates(site))
        clients = [pool.submit(load, put) for put in (put_v2, put_v3)]
        try:
            machines.type(steps("Renew the certificates") + steps("Start the members"))
        finally:
            is_renewed.set()
        for client in clients:
            client.result()
        assert len(set(served_certificates(site)) - before) == 6
    assert len(machines.started_services()) == 3


def open_the_web_ui(machines):
    """Uses Chromium's own store. With Playwright's option, a proxy would do the handshake."""
    machines.type("""
        mkdir -p .pki/nssdb profile/Default
        certutil -d sql:.pki/nssdb -N --empty-password
        certutil -d sql:.pki/nssdb -A -n site -t C,, -i site/admin/ca.pem
        pk12util -d sql:.pki/nssdb -i site/admin/admin.p12 -w site/admin/p12-password
    """)
    origin = "https://10.0.0.1:2379"
    # This answers the dialog that asks which certificate to present.
    choice = {"auto_select_certificate": {f"{origin},*": {"setting": {"filters": [{}]}}}}
    profile = machines.directory / "profile"
    preferences = {"profile": {"content_settings": {"exceptions": choice}}}
    (profile / "Default" / "Preferences").write_text(json.dumps(preferences))
    with machines.operator.entered(), sync_playwright() as playwright:
        browser = playwright.chromium.launch_persistent_context(
            profile,
            executable_path=shutil.which("chromium"),
            args=list(FLAGS),
            env=machines.environment,
            reduced_motion="reduce",
            timeout=TIMEOUT_MS,
        )
        browser.set_default_timeout(TIMEOUT_MS)
        (page,) = browser.pages
        page.goto(f"{origin}/ui")
        expect(page.locator(".members .state.follower")).to_have_count(2, timeout=TIMEOUT_MS)
        expect(page.locator("#sign-in")).to_have_text("root", timeout=TIMEOUT_MS)
        expect(page.locator(".tiles.of-v3")).to_be_visible(timeout=TIMEOUT_MS)
        browser.close()
