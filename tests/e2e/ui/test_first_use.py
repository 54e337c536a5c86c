"""Opening the page must not stall a member's event loop, or a busy leader would step down."""

import subprocess
import sys

import pytest

# It needs a new process, in which nothing is loaded yet.
FIRST_REQUEST = """
import ssl, sys, threading, urllib.request
from vard_http import embed

def report(work):
    if threading.current_thread().name.startswith("vard-http"):
        print(work)

def audit(event, arguments):
    if event == "import" and arguments[0].startswith("vard_http."):
        report(arguments[0])

with embed.Cluster(2) as members:
    sys.addaudithook(audit)
    ssl.SSLContext.load_default_certs = lambda *_: report("the system's certificates")
    try:
        status = urllib.request.urlopen(members.leader.endpoint + sys.argv[1]).status
    except urllib.error.HTTPError as error:
        status = error.status
    print(status)
"""


@pytest.mark.parametrize(
    ("path", "status"), [("/ui/check", 200), ("/ui/status", 200), ("/ui/figures-of/0", 404)]
)
def test_the_first_poll_loads_nothing_on_the_event_loop(path, status):
    command = [sys.executable, "-c", FIRST_REQUEST, path]
    result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120)
    assert result.stdout.splitlines() == [str(status)]
