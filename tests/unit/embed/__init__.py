"""These tests check embedded servers and clusters, and the pytest plugin."""
