"""What happens to a standby in a run.

| module | role |
| --- | --- |
| `queries`, `promotion` | what all others share |
| `following` | random actions, which are sound under any fault, and the final comparison |
| `drill`, `link` | run cases with exact expectations, and disturb the link to the source for them |
| `copying`, `accounts` | cases in which the copy must become exact |
| `divergence` | cases in which the standby must stop |
| `fences`, `stops`, `promoted` | cases before a takeover's fence, under it, and after it |
| `clusters` | cases that need several members on one side |
| `hand_backs` | cases of a hand-back, which `hand_back` runs |
"""

from tests.simulation.members.standby import (
    accounts,
    clusters,
    copying,
    divergence,
    fences,
    following,
    promoted,
    stops,
)
from tests.simulation.members.standby.drill import action
from tests.simulation.members.standby.following import (
    SMALL_MESSAGE_BYTES,
    check_standby,
    compare_with_source,
    interrupt_staging,
)

__all__ = [
    "ACTIONS",
    "SMALL_MESSAGE_BYTES",
    "check_standby",
    "compare_with_source",
    "interrupt_staging",
]

ACTIONS = (
    *following.ACTIONS,
    action("copying_drill", (*copying.CASES, *accounts.CASES)),
    action(
        "divergence_drill",
        (*divergence.CASES, promoted.follow_by_mistake),
        last=divergence.lose_source,
    ),
    action("takeover_drill", (*fences.CASES, *stops.CASES), last=promoted.promote),
    action("source_members_drill", clusters.SOURCE_CASES, last=promoted.force),
    action("standby_members_drill", clusters.STANDBY_CASES, last=promoted.promote),
)
