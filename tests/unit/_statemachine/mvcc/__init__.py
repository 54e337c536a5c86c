"""The v3 store in vard_http/_statemachine/mvcc, with its rows held in memory."""
