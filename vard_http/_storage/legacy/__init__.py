"""Converts the files of earlier releases.

Start with old_rows.py.
"""
