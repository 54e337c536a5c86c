"""Starts real server processes for tests, and has byte-exact clients for them."""
