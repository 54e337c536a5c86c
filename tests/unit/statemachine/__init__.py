"""These tests cover vard_http.statemachine, without Raft or a network."""
