"""Tests of vard_http._member.statemachine, without Raft or a network."""
