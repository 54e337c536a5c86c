"""Builds locks, elections, keepalives and mirrors on `KeyApi`, so that both APIs have them.

The package may import the rest of `client`, and `_base`. Start with locks.py.
"""
