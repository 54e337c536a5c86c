"""Tests of vard_http._replica, mostly with real replicas on an in-memory network."""
