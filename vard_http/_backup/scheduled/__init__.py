"""Holds what scheduled and continuous backups share inside a member.

Start with directory.py.
"""
