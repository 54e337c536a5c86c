"""Tracks leases. Their keys and TTLs are replicated, but only the leader knows their deadlines.

The package may import the rest of `mvcc`, and what that may import. Start with leases.py.
"""
