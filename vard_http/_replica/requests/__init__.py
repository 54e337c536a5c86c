"""Tracks the writes and linearizable reads of this member's clients while they wait for Raft.

Start with waiting.py.
"""
