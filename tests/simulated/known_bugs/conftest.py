"""Makes the three-member cluster fixture available to these tests."""

from tests.harness.in_process.replica_fixtures import trio

__all__ = ["trio"]
