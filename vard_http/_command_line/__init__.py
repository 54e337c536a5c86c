"""Holds the conventions that the commands of `vard-http` and `vardctl` share.

They are `--json`, durations, spellings that are kept without being shown, and the rule that no
word is ignored.

Start with json_output.py.
"""
