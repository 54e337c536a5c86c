"""Clients that speak the real protocols, and check what they are told.

Those in `workloads` need no knowledge of the log, and run through every history. The others derive
from `base.ExactClient`.
"""
