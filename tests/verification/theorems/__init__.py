"""This package checks Verdi Raft's theorems at run time, as predicates over a cluster `View`.

Each theorem is a generator that yields a message for every violation. Names such as "cronies" (the
voters of a candidate) and "ghost" (a proof-only variable) are Verdi's.
"""
