"""Gives the services authorization, proposals, linearizable reads and background work.

The package may import the rest of `v3`, and what that may import. Start with backend.py.
"""
