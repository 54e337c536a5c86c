"""Runs background tasks on top of a running replica. The Raft loop does not depend on them.

The package may import the rest of `replica`, and what that may import. Start with free_space.py.
"""
