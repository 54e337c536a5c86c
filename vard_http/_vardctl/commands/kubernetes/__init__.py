"""Defines `vardctl kubernetes`. It reads and writes the store for `_kubernetes`, which decides.

Start with undelete.py.
"""
