"""The clocks of one machine."""

SECOND = 1_000_000  # in microseconds


class LocalClock:
    """A LocalClock has a host's monotonic and wall clocks, which run at `rate` and can jump.

    `offset` is in microseconds. `date` is the wall-clock time, in nanoseconds since 1970, at which
    the monotonic clock showed 0.
    """

    def __init__(self, rate: float, offset: int, date: int) -> None:
        self.rate = rate
        self.offset = offset
        self.date = date

    def monotonic(self, now: int) -> float:
        return (self.offset + now * self.rate) / SECOND

    def time_ns(self, now: int) -> int:
        return self.date + int((self.offset + now * self.rate) * 1000)
