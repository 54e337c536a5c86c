"""These tests run embedded servers and clusters, and the pytest plugin."""
