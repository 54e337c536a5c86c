"""Holds the conventions that the commands of `vard-http` and `vardctl` share.

They are `--json`, durations, and spellings that are kept without being shown.

Start with json_output.py.
"""
