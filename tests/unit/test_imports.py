"""Checks that a member and the commands do not import large parts that they rarely need."""

import subprocess
import sys

import pytest

PRINT_IMPORTED_MODULES = """
import os, socket, sys, threading
from vard_http.__main__ import main

def print_when_ready():
    while not notifications.recv(1000).startswith(b"READY=1"):
        pass
    print(*[name for name, module in sys.modules.copy().items() if module], flush=True)
    os._exit(0)

notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notifications.bind("")
os.environ["NOTIFY_SOCKET"] = "@" + notifications.getsockname()[1:].decode()
threading.Thread(target=print_when_ready, daemon=True).start()
sys.exit(main())
"""

UNNEEDED = {
    "botocore",
    "click",
    "cryptography",
    "dns",
    "h2",
    "jwt",
    "numpy",
    "pandas",
    "prometheus_client",
    "pyrage",
    "rich",
    "sqlite_utils",
    "vard_http.client.operations",
    "yaml",
}


def test_a_member_starts_without_the_libraries_of_optional_features(tmp_path):
    flags = [
        f"--{flag}=http://127.0.0.1:0"
        for flag in ("listen-client-urls", "advertise-client-urls", "listen-peer-urls")
    ]
    command = [sys.executable, "-c", PRINT_IMPORTED_MODULES, f"--data-dir={tmp_path}", *flags]
    imported = subprocess.check_output(command, text=True).split()
    assert "vard_http._server.member" in imported
    assert UNNEEDED.intersection(imported) == set()


@pytest.mark.parametrize(
    ("modules", "unneeded"),
    [
        ("_vardctl.commands.cluster.backup _backup.locations.saving", "_statemachine _config"),
        ("_cli.main _cli.group _cli.backup", "_server.member _vardctl"),
    ],
)
def test_backup_and_restore_start_without_the_server(modules, unneeded):
    names = ", ".join(f"vard_http.{name}" for name in modules.split())
    command = [sys.executable, "-c", f"import sys, {names}; print(*sys.modules)"]
    imported = subprocess.check_output(command, text=True).split()
    assert [name for name in unneeded.split() if f"vard_http.{name}" in imported] == []
