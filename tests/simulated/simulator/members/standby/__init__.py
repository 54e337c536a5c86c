"""What happens to a standby in a run.

| module | role |
| --- | --- |
| `queries`, `promotion` | what all others share |
| `following` | random actions, which are sound under any fault, and the final comparison |
| `drill`, `link` | the script of the cases, and the faults of the link to the source for them |
| `copying`, `accounts` | cases in which the copy must become exact |
| `divergence` | cases in which the standby must stop |
| `fences`, `stops`, `promoted` | cases before a takeover's fence, under it, and after it |
| `clusters` | cases that need several members on one side |
| `hand_backs` | cases of a hand-back |
"""

from tests.simulated.simulator.members.script import suite
from tests.simulated.simulator.members.standby import (
    accounts,
    clusters,
    copying,
    divergence,
    fences,
    hand_backs,
    promoted,
    stops,
)
from tests.simulated.simulator.members.standby.drill import Drill
from tests.simulated.simulator.members.standby.following import (
    ACTIONS,
    SMALL_MESSAGE_BYTES,
    check_standby,
    compare_with_source,
    interrupt_staging,
)

__all__ = [
    "ACTIONS",
    "CASES",
    "SMALL_MESSAGE_BYTES",
    "check_standby",
    "compare_with_source",
    "interrupt_staging",
]

CASES = (
    *suite("copying_drill", Drill, (*copying.FUNCTIONS, *accounts.FUNCTIONS)),
    *suite(
        "divergence_drill",
        Drill,
        (*divergence.FUNCTIONS, promoted.follow_by_mistake),
        last=[divergence.lose_source],
    ),
    *suite("takeover_drill", Drill, (*fences.FUNCTIONS, *stops.FUNCTIONS), last=[promoted.promote]),
    *suite("source_members_drill", Drill, clusters.SOURCE_FUNCTIONS, last=[promoted.force]),
    *suite("standby_members_drill", Drill, clusters.STANDBY_FUNCTIONS, last=[promoted.promote]),
    *hand_backs.CASES,
)
"""After the last case of a suite, the standby is gone."""
