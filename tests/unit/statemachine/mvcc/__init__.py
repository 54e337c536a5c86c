"""The v3 store in vard_http/statemachine/mvcc, with its rows held in memory."""
