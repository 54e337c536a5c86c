"""Builds locks, elections, keepalives and mirrors on `KeyApi`, so that both APIs have them.

Start with locks.py.
"""
