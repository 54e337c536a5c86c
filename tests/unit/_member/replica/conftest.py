"""Makes the fixtures of running replicas available to these tests."""

from tests.unit._member.replica.fixtures import replica, storage, trio

__all__ = ["replica", "storage", "trio"]
