"""Sends events to watchers, which belong to one member and are not replicated.

The package may import the rest of `mvcc`, and what that may import. Start with watch_hub.py.
"""
