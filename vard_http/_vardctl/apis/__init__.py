"""Defines the interfaces through which commands use either API. v2/ and v3/ implement them.

Start with keyspace.py.
"""
