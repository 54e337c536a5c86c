"""These tests cover the v3 store in vard_http/v3/mvcc, with its rows held in memory."""
