"""This test checks that a member does not import large libraries that it rarely needs."""

import subprocess
import sys

PRINT_IMPORTED_MODULES = """
import sys
from vard_http.__main__ import main
sys.argv[1:] = ["--version"]
main()
print(*[name for name, module in sys.modules.items() if module is not None])
"""


def test_server_command_does_not_import_optional_libraries() -> None:
    printed = subprocess.run(
        [sys.executable, "-c", PRINT_IMPORTED_MODULES], capture_output=True, check=True
    ).stdout
    assert b"vard_http.server.member" in printed.split()
    assert not {b"cryptography", b"dns", b"numpy", b"pandas"}.intersection(printed.split())
