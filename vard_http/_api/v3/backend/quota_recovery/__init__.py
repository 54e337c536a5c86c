"""Implements --quota-mode=recover, whose rules are in docs/guides/quota.md.

`policy` and `attribution` are pure. `measuring` reads their input from the store, `monitor` follows
it over time, and `quota` and `reclaiming` act on their decisions.

Start with policy.py.
"""
