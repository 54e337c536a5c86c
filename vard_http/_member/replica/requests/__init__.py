"""Tracks the writes and linearizable reads of this member's clients while they wait for Raft.

The package may import the rest of `replica`, and what that may import. `proposals` and `reads` must
not import the server's own state machine. Start with waiting.py.
"""
