"""Holds what the handlers of all APIs share: requests, routes, password checks and accounting.

Start with route_table.py.
"""
