"""Manages membership: it joins a cluster, announces this member, and checks and proposes changes.

Start with components.py.
"""
