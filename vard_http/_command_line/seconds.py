"""Lets an option that takes a number of seconds also take a duration, such as `5s` or `1h30m`."""

from typing import Any

import click

from vard_http._gocompat.govalues import parse_duration
from vard_http._util.units import NANOSECONDS_PER_SECOND


class Seconds[T](click.ParamType[T]):
    """Converts a duration to seconds, and leaves the rest to the type `number`.

    That type checks the range. If it is one of integers, it rejects `500ms`: rounding would make
    that 0, which for a TTL means forever.
    """

    name = "seconds"

    def __init__(self, number: click.ParamType[T]) -> None:
        self._number = number

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> T:
        try:
            nanoseconds = parse_duration(str(value))
        except ValueError:
            return self._number.convert(value, param, ctx)
        seconds, fraction = divmod(nanoseconds, NANOSECONDS_PER_SECOND)
        if not fraction:
            return self._number.convert(str(seconds), param, ctx)
        if self._number.name.startswith("integer"):
            self.fail(f"{value} is not a whole number of seconds", param, ctx)
        return self._number.convert(nanoseconds / NANOSECONDS_PER_SECOND, param, ctx)
