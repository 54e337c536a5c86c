"""Reads ranges. Keys are selected from the index, and large values are read while they are sent.

The package may import the rest of `mvcc`, and what that may import. Start with ranges.py.
"""
