"""Keeps keys and their revisions: the index in memory, the stored rows, and compaction.

Start with revisions.py.
"""
