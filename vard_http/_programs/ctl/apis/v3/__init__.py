"""Implements the interfaces of vardctl's commands with the v3 API.

It may import the rest of `ctl`, and what that package may. Start with keyspace.py.
"""
