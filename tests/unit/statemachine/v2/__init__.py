"""These tests cover the v2 store, without Raft or HTTP."""
