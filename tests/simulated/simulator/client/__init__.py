"""Runs the real Python client and its recipes against simulated members, under generated faults.

| module | role |
| --- | --- |
| `plan` | what a seed decides about a run |
| `scene` | the cluster, the applications' machines, and the operator's client |
| `history` | every change that the members have applied, as the truth for all checks |
| `balancer` | a TCP load balancer without health checks |
| `faults` | the faults that only a client notices, beside those of `members.nemesis` |
| `cancelling` | cancels a call at any of its awaits |
| `application`, `writers`, `readers`, `holders` | the applications, with their checks |
| `run` | plays one seed |

The properties have these names:

1. `writes_happen_once`: a write that returned has happened once, and one that raised anything but
   OutcomeUnknown has not. `last_value_wins`: a kept key never goes back to an earlier value.
2. `watches_are_exact`: a watch has delivered every event once and in order, or has reported a gap
   that has a cause. `mirrors_show_real_states`: a mirror has only shown states that existed.
3. `one_holder`: a client has `held` only while its key is the first, unless the operator has
   deleted that. `losses_are_reported` bounds that exception, and `nothing_stays` says that nothing
   is renewed or open once its block has ended.
4. `recovery`: once a majority is healthy and reachable, everything works again within
   `run.RECOVERY_SECONDS`, even if the third member stays broken.
"""
