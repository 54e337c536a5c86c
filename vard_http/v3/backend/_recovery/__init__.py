"""--quota-mode=recover, which docs/internals/quota.md explains.

`policy` and `attribution` are pure. `measuring` reads their input from the store, `monitor` follows
it over time, and `quota` acts on their decisions.
"""
