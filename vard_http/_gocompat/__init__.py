"""Parses and formats values as Go's standard library does, where users see it.

Start with govalues.py.
"""
