"""Makes the three-member cluster fixture available to these tests."""

from __future__ import annotations

from tests.unit._member.replica.conftest import trio

__all__ = ["trio"]
