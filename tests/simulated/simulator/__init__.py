"""Simulates a cluster deterministically, on a virtual network, disk and clock.

The modules here simulate bare Raft cores; the `members` subpackage simulates complete members.
`scheduler` runs events in virtual time, `network` delivers and loses messages, `disk` holds the
durable state, and `machine` is the replicated state machine. `server` wraps one core in a simulated
process. `clients` send requests, `nemesis` and `outdated_leaders` inject faults, and `checker`
verifies Raft's properties. `cluster` connects these parts, and `run` runs one seed. Nothing reads a
real clock, and all randomness comes from the seed.
"""
