"""Tests that drive a single Raft core with hand-built messages."""
