"""The JSON of /vard/standby, which members and vardctl share."""

from typing import Annotated, Final, Literal

import msgspec

PATH: Final = "/vard/standby"

DEFAULT_BUMP: Final = 1_000_000_000

Action = Literal[
    "status", "progress", "check", "fence", "finish", "abort", "check-force", "force", "resume"
]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Every action is safe to repeat. "progress" is a linearizable "status"."""

    action: Action
    discard_v2: bool = False
    source_isolated: bool = False
    bump_revision: Annotated[int, msgspec.Meta(ge=1)] = DEFAULT_BUMP


class Status(msgspec.Struct, kw_only=True):
    state: str
    """A `Phase`, "seeding" or "stopped", or "none" in a cluster that has never been a standby."""
    healthy: bool = False
    problem: str = ""
    source: str = ""
    revision: int = 0
    source_revision: int = 0
    lag_revisions: int = 0
    lag_seconds: float = 0.0
    verified_revision: int = 0
    verified_seconds_ago: float | None = None
    different_keys: list[str] = []
    abort_reason: str = ""
    waiting_for: str = ""
    """After "finish", this says why the source does not count as stopped yet."""
