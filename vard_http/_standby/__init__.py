"""Lets a cluster follow another one exactly, and take its place (--standby-of).

docs/internals/standby.md explains the design. Every member runs `service`. Only the leader talks
to the source, through `follower` and `takeover`, which are imported when they are needed.

Start with service.py.
"""
