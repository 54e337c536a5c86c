"""Runs background tasks on top of a running replica. The Raft loop does not depend on them.

Start with free_space.py.
"""
