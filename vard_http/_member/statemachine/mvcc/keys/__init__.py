"""Keeps keys and their revisions: the index in memory, the stored rows, and compaction.

The package may import the rest of `mvcc`, and what that may import. Start with revisions.py.
"""
