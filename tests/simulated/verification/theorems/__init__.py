"""Checks Verdi Raft's theorems at run time, as predicates over a cluster `View`.

Each theorem is a generator that yields a message for every violation. Names such as "cronies" (the
voters of a candidate) and "ghost" (a proof-only variable) are Verdi's.

Each theorem names its source in `stated_in`. For production cores they are adapted:

- A vote or an entry counts once a crash can no longer undo it.
- A log may start after a compacted position, and nothing before that is compared.
- A quorum is one of a configuration that was in force while the leader's log held the entry.
- After a crash, a server applies the entries after its snapshot again. StateMachineSafety therefore
  compares against everything that was ever applied.
"""
