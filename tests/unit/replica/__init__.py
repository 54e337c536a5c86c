"""Tests of vard_http.replica, mostly with real replicas on an in-memory network."""
