from __future__ import annotations

from tests.unit.replica.conftest import trio

__all__ = ["trio"]
