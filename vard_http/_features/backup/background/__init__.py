"""Holds what scheduled and continuous backups share inside a member.

It may import the rest of `backup`, and what that package may. Start with directory.py.
"""
