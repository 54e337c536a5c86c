"""Tests of vard_http._statemachine, without Raft or a network."""
