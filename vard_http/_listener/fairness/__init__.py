"""Keeps one client's flood of requests from delaying the others (docs/internals/fairness.md).

Start with scheduler.py.
"""
