"""Defines the commands that administer members, users and storage.

It may import the rest of `ctl`, and what that package may. Start with members.py.
"""
