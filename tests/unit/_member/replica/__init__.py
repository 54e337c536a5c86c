"""Tests of vard_http._member.replica, mostly with real replicas on an in-memory network."""
