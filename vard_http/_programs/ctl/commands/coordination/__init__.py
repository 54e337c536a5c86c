"""Defines the commands for locks, elections and leases.

It may import the rest of `ctl`, and what that package may. Start with lock.py.
"""
