"""Tracks leases. Their keys and TTLs are replicated, but only the leader knows their deadlines.

Start with leases.py.
"""
