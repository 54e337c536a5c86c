"""These tests drive a single Raft core with hand-built messages."""
