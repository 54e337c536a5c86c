"""Defines the commands for locks, elections and leases.

Start with lock.py.
"""
