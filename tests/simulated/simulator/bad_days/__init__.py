"""Enumerates what can go wrong during a takeover, an abort, a forced promotion and a hand-back.

A *bad day* is one procedure, one of its steps, and a sequence of events that begins at that step.
The members and `vardctl` run their real code, of this source or of the release before.

| module | role |
| --- | --- |
| `terminal` | runs `vardctl` as a simulated process, which can be held at a step |
| `scene` | the two sides, their faults, and a client that writes to both |
| `procedures` | the commands, their steps, and what the operator does on each advice |
| `day` | plays one bad day, and checks the four guarantees |
| `search` | enumerates and samples the days |
"""
