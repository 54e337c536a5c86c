"""Holds what a member does besides serving keys, such as backups, self-repair and the web UI.

It may import `_apis` and the layers below that. Start with `_server/features.py`, which lists what
each feature adds to a member.
"""
