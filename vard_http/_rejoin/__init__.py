"""Detects that a member has lost its data, and with --auto-rejoin replaces it.

Raft is safe only if a member remembers its votes and the entries that it has acknowledged. One that
does not must never take part under its old ID again.

The member collects a `report` from each of the others, and `start` says what follows from them.
`repair`, `forcing` and `detection` carry that out on the member's side, and `supervisor` on the
leader's.

Start with report.py.
"""
