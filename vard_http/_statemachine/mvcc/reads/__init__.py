"""Reads ranges. Keys are selected from the index, and large values are read while they are sent.

Start with ranges.py.
"""
