"""Parses and formats values as Go's standard library does, where users see it.

The package may import `undo` and `util`. Start with govalues.py.
"""
