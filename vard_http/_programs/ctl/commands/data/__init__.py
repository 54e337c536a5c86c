"""Defines the commands on keys, subtrees and their history.

It may import the rest of `ctl`, and what that package may. Start with keys.py.
"""
