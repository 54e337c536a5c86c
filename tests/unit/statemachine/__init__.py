"""Tests of vard_http.statemachine, without Raft or a network."""
