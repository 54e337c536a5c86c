"""Holds what the handlers of all APIs share: requests, routes, password checks and accounting.

The package may import `_member` and the layers below that, but no other package of `_apis`. Start
with route_table.py.
"""
