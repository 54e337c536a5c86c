"""Defines `vardctl kubernetes`. It reads and writes the store for `_base.kube`, which decides.

It may import the rest of `ctl`, and what that package may. Start with undelete.py.
"""
