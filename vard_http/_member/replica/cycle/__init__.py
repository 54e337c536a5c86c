"""Runs the Raft loop. `loop` decides when a member works, and `ready` in which order.

The package may import the rest of `replica`, and what that may import. `loop` and `ready` must not
import the server's own state machine. Start with loop.py.
"""
