"""Manages the replica's use of its storage: writes off the event loop, snapshots and the quota.

The package may import the rest of `replica`, and what that may import. Start with disk.py.
"""
