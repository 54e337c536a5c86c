"""python -m tests.faults.mutated FLAGS… NAME: a member with a deliberate fault of the lessor."""

from __future__ import annotations

import sys

import pytest

from tests.verification.mutation.faults import leases
from vard_http import cli

if __name__ == "__main__":
    getattr(leases, sys.argv.pop())(pytest.MonkeyPatch())
    sys.exit(cli.main())
