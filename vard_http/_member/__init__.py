"""Holds the parts of one member: its listeners, its Raft loop, its state and its SQLite file.

It may import `raft`, `client` and `_base`. Start with replica/replica.py.
"""
