"""The JSON of /vard/standby, which members and vardctl share."""

from typing import Annotated, Final, Literal

import msgspec

from vard_http._util.units import NANOSECONDS_PER_SECOND

PATH: Final = "/vard/standby"

DEFAULT_BUMP: Final = 1_000_000_000
DEFAULT_WAIT_SECONDS: Final = 60.0
MAX_WAIT_SECONDS: Final = 1e9

Action = Literal[
    "status",
    "progress",
    "check",
    "prepare",
    "fence",
    "finish",
    "abort",
    "check-force",
    "force",
    "resume",
    "pause",
    "verify",
    "hash",
]

Comparison = Literal["unknown", "outdated", "given up", "successor", "ahead", "diverged"]
"""How an old source relates to the promoted cluster. `old_source.py` explains each."""

STANDBY_ACTIONS: Final = ("abort", "resume", "pause", "verify", "hash")
"""A promoted cluster refuses these."""

AFTER_PROMOTION: Final = ("promoted", "fenced")
"""In these states, the cluster follows nobody."""

ABORTED_BY_OPERATOR: Final = "the operator aborted it"

ACCOUNTS_CHANGED: Final = "users or roles were changed under the fence, and stay so in the source"
"""This is a format: `AbortReason` finds it in what any release has stored."""

NOT_UPGRADED: Final = (
    "a member of the standby has last run an older version: upgrade and start it, or remove it"
)

UNWATCHED: Final = (
    "the standby has not watched the fence until the source stopped, so it cannot know what the"
    " source has accepted meanwhile"
)

START_SOURCE: Final = (
    "start the source or repair the link, which loses nothing; only if it is lost, run `vardctl"
    " standby promote --force`"
)

SHUTTING_DOWN: Final = "the source is shutting down"
"""A takeover that waits for this will finish by itself."""


class AbortReason(str):
    """Says why a takeover was aborted. The replicated state has only this text, and no flags."""

    @property
    def has_changed_accounts(self) -> bool:
        return ACCOUNTS_CHANGED in self


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Asks the standby to perform an action.

    Every action is safe to repeat. "progress" is a linearizable "status". "prepare" does the part
    of "fence" that may take minutes. A request outlives its client, so "fence" alone could stop the
    source's writes long after that client has been killed.
    """

    action: Action
    discard_v2: bool = False
    source_isolated: bool = False
    bump_revision: Annotated[int, msgspec.Meta(ge=1)] = DEFAULT_BUMP
    source_direct: bool = False
    wait_seconds: Annotated[float, msgspec.Meta(ge=0, le=MAX_WAIT_SECONDS)] = 0.0
    """Sets the deadline of "fence". Without it, each "finish" extends the default one."""
    accept_accounts: bool = False

    @property
    def wait_ns(self) -> int:
        return max(1, int((self.wait_seconds or DEFAULT_WAIT_SECONDS) * NANOSECONDS_PER_SECOND))


class Status(msgspec.Struct, kw_only=True):
    state: str
    """A `Phase`, "seeding", "paused" or "stopped", or "none" if it has never been a standby.

    A promoted cluster is "fenced" while a CORRUPT alarm makes it reject writes.
    """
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
    advice: str = ""
    """What the operator can do about the `problem`."""
    verified_covers: str = ""
    retry_seconds: float | None = None
    """The time until the next attempt at a postponed snapshot."""
    deadline_seconds: float | None = None
    """The time until the standby aborts the takeover, if the source still runs then."""
    old_source: str = ""
    """The source serves at this URL in spite of the promotion."""
    warnings: list[str] = []
    pause_seconds: float | None = None
    """These two follow a "check". The pause is an estimate, without the time for the stop."""
    attempt: int | None = None
    """Rises with each fence, and with each abort before one."""
    has_strict_fences: bool = False
    """Every member has published STRICT_FENCES, which a record from before 0.13 lacks."""
    old_source_comparison: Comparison = "unknown"
    source_id: int = 0
    promoted_revision: int = 0
    """These two say from which cluster this one was promoted, and at which revision."""
    was_forced: bool = False
    """The promotion was forced, and so may have lost writes."""
