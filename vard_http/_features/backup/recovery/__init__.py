"""Finds and rebuilds a state in backups, for `vard-http restore` and `vard-http inspect`.

It may import the rest of `backup`, and what that package may. Start with restore.py.
"""
