"""A member does not pay in memory for libraries that few members need."""

import subprocess
import sys

LOADED = """
import sys
from vard_http.__main__ import main
sys.argv[1:] = ["--version"]
main()
print(*[name for name, module in sys.modules.items() if module is not None])
"""


def test_the_command_loads_none_of_them() -> None:
    printed = subprocess.run([sys.executable, "-c", LOADED], capture_output=True, check=True).stdout
    assert b"vard_http.server.member" in printed.split()
    assert not {b"cryptography", b"dns", b"numpy", b"pandas"}.intersection(printed.split())
