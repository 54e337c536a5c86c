"""The v2 store, without Raft or HTTP."""
