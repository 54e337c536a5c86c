"""Defines the commands on keys, subtrees and their history.

Start with keys.py.
"""
