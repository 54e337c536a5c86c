"""Defines the commands that observe or measure a cluster.

It may import the rest of `ctl`, and what that package may. Start with status.py.
"""
