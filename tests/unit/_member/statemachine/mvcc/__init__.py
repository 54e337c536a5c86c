"""The v3 store in vard_http/_member/statemachine/mvcc, with its rows held in memory."""
