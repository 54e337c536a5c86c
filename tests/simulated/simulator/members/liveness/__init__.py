"""Checks that a cluster serves while its faults last.

The other runs ask for service only after their faults have ended. Here a random prelude is followed
by a *situation*: a set of faults that stays for two virtual minutes.

| module | role |
| --- | --- |
| `situation` | what a situation is, and how they are enumerated and sampled |
| `faults` | the prelude, and the faults of a situation |
| `observer` | clients that write through each member, and the record of what they see |
| `properties` | what must hold for that record |
| `run` | the script that puts these together, and the profiles of the command line |

    python -m tests.simulated.simulator --profile liveness --seconds 600
    python -m tests.simulated.simulator --profile liveness:enumerated
    python -m tests.simulated.simulator --profile liveness:size=3,cut-bc,slow-a --seeds 0:20
"""
