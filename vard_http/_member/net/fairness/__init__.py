"""Keeps one client's flood of requests from delaying the others (docs/internals/fairness.md).

The package may import the rest of `net`, and what that may import. Start with scheduler.py.
"""
