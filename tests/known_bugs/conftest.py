"""Makes the three-member cluster fixture available to these tests."""

from __future__ import annotations

from tests.unit._member.replica.fixtures import trio

__all__ = ["trio"]
