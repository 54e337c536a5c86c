"""Converts the files of earlier releases.

The package may import the rest of `storage`, and what that may import. Start with old_rows.py.
"""
