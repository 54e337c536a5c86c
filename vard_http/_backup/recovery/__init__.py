"""Finds and rebuilds a state in backups, for `vard-http restore` and `vard-http inspect`.

Start with restore.py.
"""
