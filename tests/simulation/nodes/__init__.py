"""Simulates whole members (vard_http/replica and the stores) in virtual time.

A run is deterministic and depends only on its seed. Times are in microseconds unless stated.

| modules | role |
| --- | --- |
| `loop`, `disk`, `storage`, `transport` | replace the event loop, the disk and the network |
| `host` | one member's machine, and the process that runs on it |
| `clients`, `locks`, `watchers`, `vard_clients`, `v3`, `lease_holders` | send and check requests |
| `nemesis`, `profiles` | inject faults |
| `oracle`, `register` | compute the expected results |
| `world`, `run`, `watched` | assemble a cluster and run one seed |
"""
