"""Checks the Raft core against Verdi, the formally verified Raft.

It contains a port of Verdi's handlers (`reference`), its theorems as runtime checks (`theorems`), a
model checker (`model`) and mutation tests (`mutation`).
"""
