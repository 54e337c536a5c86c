"""Runs a member with a deliberate bug in its lessor.

python -m tests.simulated.verification.mutation.mutated_member FLAGS... NAME
"""

import sys

import pytest

from tests.simulated.verification.mutation.faults import leases
from vard_http._cli import main as cli

if __name__ == "__main__":
    getattr(leases, sys.argv.pop())(pytest.MonkeyPatch())
    sys.exit(cli.main())
