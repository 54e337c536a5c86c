"""Manages membership: it joins a cluster, announces this member, and checks and proposes changes.

The package may import the rest of `replica`, and what that may import. Start with components.py.
"""
