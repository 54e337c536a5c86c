"""The statistics of a successful simulation run."""

from collections import Counter

import msgspec


class RunResult(msgspec.Struct, frozen=True):
    """Summarizes a run.

    `event_counts` counts faults and other notable events by kind. `trace` is empty unless a full
    trace was requested.
    """

    steps: int
    milliseconds: int
    elections: int
    committed: int
    acknowledged: int
    reads: int
    event_counts: Counter[str]
    trace: str = ""
