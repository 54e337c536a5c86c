"""Provides fake connections for the tests of connection and memory limits."""


class FakeConnection:
    """Records whether it was aborted."""

    def __init__(self) -> None:
        self.aborted = False

    def abort(self) -> None:
        self.aborted = True


def fake_connections(count: int) -> list[FakeConnection]:
    return [FakeConnection() for _ in range(count)]
