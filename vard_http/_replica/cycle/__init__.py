"""Runs the Raft loop. `loop` decides when a member works, and `ready` in which order.

Start with loop.py.
"""
