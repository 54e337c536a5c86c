"""Defines the interfaces through which commands use either API. v2/ and v3/ implement them.

It may import the rest of `ctl`, and what that package may. Start with keyspace.py.
"""
