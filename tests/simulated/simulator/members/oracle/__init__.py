"""Compares what clients are told with tests/simulated/simulator/model.

The members supply only the order of the writes, which saves a search for a linearization. The
model computes every state and response. A response is right if the model gives it in a state that
was current at some moment between the request and the response.

| module | role |
| --- | --- |
| `steps` | the model's states in the order of the writes, with a branch for each history |
| `v2_order`, `v3_order` | add a step for each applied write, and find a loaded store's step |
| `stores` | reads the server's stores in the model's terms |
| `plain` | converts responses to the model's form |
| `v2_responses`, `v3_responses` | check one response |
| `chunks`, `old_limits` | check the sizes of a snapshot's chunks, and the limits of old Txns |
| `lease_times` | checks when leases end |
| `standby` | checks a standby's status and data against its source |
| `watches` | checks a stream of events |
"""
