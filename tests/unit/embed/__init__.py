"""Tests of embedded servers and clusters, and the pytest plugin."""
