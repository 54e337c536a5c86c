"""Tests that run embedded servers and clusters, and the pytest plugin."""
