"""Manages the replica's use of its storage: writes off the event loop, snapshots and the quota.

Start with disk.py.
"""
