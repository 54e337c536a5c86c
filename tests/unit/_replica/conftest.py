"""Makes the fixtures of running replicas available to these tests."""

from tests.harness.in_process.replica_fixtures import replica, storage, trio

__all__ = ["replica", "storage", "trio"]
